// The login with the token.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

import { access, findAccess, lackOf, logIn, loginReason, session } from "../state/session";
import { Headline } from "../ui/parts";
import { Shape } from "../ui/shape";

export function LoginPage() {
    const cluster = session.value?.cluster;
    return (
        <main class="login">
            <h1>{cluster ? `Log in to ${cluster}` : "Log in"}</h1>
            <LoginForm />
        </main>
    );
}

/** A page that only some may see. The others get this headline, and the form. */
export function AfterLogin(props: {
    needs?: "admin";
    headline: string;
    todo: string;
    children: ComponentChildren;
}) {
    if (access.value === "user" && !(props.needs && lackOf(props.needs))) return <>{props.children}</>;
    return (
        <>
            <Headline tone="unknown" headline={props.headline} todo={props.todo} />
            <div class="columns">
                <LoginForm />
            </div>
        </>
    );
}

export function LoginForm() {
    const [token, setToken] = useState("");
    const [failure, setFailure] = useState("");
    const [isBusy, setBusy] = useState(false);
    const send = async (event: Event) => {
        event.preventDefault();
        setBusy(true);
        setFailure("");
        try {
            await logIn({ token: token.trim() });
            setToken("");
            await findAccess();
        } catch (caught) {
            setFailure((caught as Error).message);
        }
        setBusy(false);
    };
    return (
        <form onSubmit={send}>
            {loginReason.value && (
                <p class="note warn" role="status">
                    <Shape tone="warn" />
                    <span>{loginReason.value}</span>
                </p>
            )}
            <label class="field">
                <span>Token</span>
                <input
                    type="password"
                    name="token"
                    autocomplete="current-password"
                    required
                    value={token}
                    onInput={(event) => setToken(event.currentTarget.value)}
                    aria-describedby="token-help"
                />
            </label>
            {failure && (
                <p class="note bad" role="alert">
                    <Shape tone="bad" />
                    <span>{failure}</span>
                </p>
            )}
            <button class="button main" disabled={isBusy}>
                Log in
            </button>
            <p id="token-help" class="quiet">
                The token is <code>api_token</code> in <code>secrets.toml</code>, in the folder of each node.
                Or run <code>trine console</code>: it shows a link that logs you in.
            </p>
        </form>
    );
}
