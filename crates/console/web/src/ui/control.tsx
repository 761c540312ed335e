// A button that needs a role.

import type { ComponentProps } from "preact";

import { lackOf } from "../state/session";

type Props = Pick<ComponentProps<"button">, "type" | "class" | "onClick" | "children" | "aria-label"> & {
    needs?: "operator" | "admin";
    disabled?: boolean;
};

export function Control({ needs = "operator", disabled, ...rest }: Props) {
    const lack = lackOf(needs);
    return <button type="button" class="button" {...rest} disabled={disabled || !!lack} title={lack} />;
}
