// The applications' databases, and the form for a new one.

import { useState } from "preact/hooks";

import { openTask } from "../actions/task";
import { api } from "../api/client";
import type { ApplicationOutcome, Applications } from "../api/types";
import { useReading } from "../api/use-reading";
import { sentence, word } from "../format";
import { Control } from "../ui/control";
import { Command, Note, Prose, Section, Table } from "../ui/parts";

const REFRESH_MS = 60_000;

export function Databases() {
    const [created, setCreated] = useState("");
    const [found, failure] = useReading<Applications>("/v1/applications", REFRESH_MS, created);
    const create = () =>
        openTask({
            title: "Create a database",
            needs: "admin",
            text: "Only its owner can use it: the user with the same name, who is created if necessary.",
            fields: [{ label: "Name" }, { label: "Locale (optional)", isOptional: true }],
            command: (name, locale) =>
                `trine database create ${word(name || "NAME")}${locale && ` --locale ${word(locale)}`}`,
            send: async (name, locale) => {
                const change = { action: "create_database", name, owner: null, locale: locale || null };
                const outcome = await api<ApplicationOutcome>("/v1/applications", { body: { change } });
                setCreated(name);
                return <Created name={name} {...outcome} />;
            },
        });
    const button = (
        <Control needs="admin" onClick={create}>
            Create a database …
        </Control>
    );
    return (
        <Section title="Databases" aside={button}>
            {failure && <Note tone="unknown">The databases are not known. {sentence(failure.message)}</Note>}
            {found && (
                <Table
                    columns={["Database", "Owner"]}
                    rows={found.databases.map(({ name, owner }) => [name, owner])}
                />
            )}
        </Section>
    );
}

function Created({ name, password, uris, hint }: ApplicationOutcome & { name: string }) {
    const values = { Password: password, "Writer URI": uris?.writer, "Reader URI": uris?.reader };
    return (
        <>
            <Note tone="good">
                <strong>{name} is created.</strong>{" "}
                {password ? "Copy the password now: it is shown only once." : "Its user keeps the password."}
            </Note>
            {Object.entries(values).map(
                ([label, text]) =>
                    text && (
                        <div key={label}>
                            <h3>{label}</h3>
                            <Command text={text} isValue />
                        </div>
                    ),
            )}
            {hint && <Prose text={sentence(hint)} />}
        </>
    );
}
