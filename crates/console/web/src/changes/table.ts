// The changes of settings and members. Each has a dry run, and makes a revision that is rolled out.

import { computed } from "@preact/signals";

import { api } from "../api/client";
import type {
    MemberChange,
    MembersAnswer,
    Preview,
    SettingChange,
    SettingsPlan,
    SettingsRequest,
} from "../api/types";
import { word } from "../format";
import { changeQuery, place } from "../state/route";

const KINDS = ["set", "unset", "revert", "add", "replace", "remove"] as const;
export type Kind = (typeof KINDS)[number];

/** What the person has entered. `of` is the key, the revision or the node. */
export type Entries = Record<"of" | "value" | "zone" | "address", string>;

export interface Plan {
    preview: Preview;
    changes?: SettingChange[];
    revision?: number | null;
    /** The command that makes the file for a new machine. */
    command?: string | null;
}

interface Change {
    title(of: string): string;
    /** The fields and their labels. `of` is asked for only if the page has not named it. */
    fields: [keyof Entries, string][];
    /** Makes the change whose dry run was `shown`. Without it, this is the dry run. */
    send(entries: Entries, shown?: Plan): Promise<Plan>;
    /** The same on the command line. */
    command?(entries: Entries): string;
}

const settings = (request: SettingsRequest, shown?: Plan) =>
    api<SettingsPlan>("/v1/specification", {
        body: { ...request, dry_run: !shown, expected_revision: shown?.revision },
    });
const members = (change: MemberChange, shown?: Plan) =>
    api<MembersAnswer>("/v1/members", { body: { change, dry_run: !shown } });

export const CHANGES: Record<Kind, Change> = {
    set: {
        title: (of) => `Set ${of || "a key"}`,
        fields: [
            ["of", "Key"],
            ["value", "Value"],
        ],
        send: ({ of, value }, shown) => settings({ set: { [of]: value } }, shown),
        command: ({ of, value }) => `trine set ${word(`${of}=${value}`)}`,
    },
    unset: {
        title: (of) => `Unset ${of}`,
        fields: [],
        send: ({ of }, shown) => settings({ unset: [of] }, shown),
        command: ({ of }) => `trine unset ${word(of)}`,
    },
    revert: {
        title: (of) => `Go back to revision ${of}`,
        fields: [],
        send: ({ of }, shown) => settings({ revert_to: Number(of) }, shown),
        command: ({ of }) => `trine settings --revert ${word(of)}`,
    },
    add: {
        title: (of) => `Add ${of || "a node"}`,
        fields: [
            ["of", "Name"],
            ["zone", "Zone"],
            ["address", "Address"],
        ],
        send: ({ of, zone, address }, shown) => members({ action: "add", node: of, zone, address }, shown),
    },
    replace: {
        title: (of) => `Replace the machine of ${of}`,
        fields: [["address", "Address of the new machine"]],
        send: ({ of, address }, shown) => members({ action: "replace", node: of, address }, shown),
    },
    remove: {
        title: (of) => `Remove ${of}`,
        fields: [],
        send: ({ of }, shown) => members({ action: "remove", nodes: [of] }, shown),
        command: ({ of }) => `trine node remove ${word(of)}`,
    },
};

/**
 * The open change. It is in the address, so that its progress is still shown when the rollout restarts the
 * page's node. What the person types is not: it may be a secret.
 */
export const change = computed(() => {
    const query = place.value.query;
    const kind = KINDS.find((known) => known === query.get("change"));
    return kind && { kind, of: query.get("of") ?? "", revision: Number(query.get("revision")) };
});

export const openChange = (kind: Kind, of = "") => changeQuery({ change: kind, of, revision: null });
export const closeChange = () => changeQuery({ change: null, of: null, revision: null });
