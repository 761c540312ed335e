// Links to the other nodes' consoles. The visitor stays logged in.

import { status } from "../state/cluster";
import { consoleOf, visit } from "../state/successor";

export function OtherNodes() {
    const known = status.value;
    if (!known) return null;
    const others = known.nodes.filter((n) => n.name !== known.answered_by && consoleOf(known, n.name));
    if (others.length === 0) return null;
    // A node that this one can't reach is most likely dead. But this one may be cut off itself.
    const silent = others.filter((n) => n.state === "unreachable");
    const opener = (name: string, style: string, text: string) => (
        <button key={name} type="button" class={style} onClick={() => void visit(name)}>
            {text}
        </button>
    );
    return (
        <div class="row other-nodes">
            {others.map((n) => !silent.includes(n) && opener(n.name, "button", `Open the page of ${n.name}`))}
            {silent.length > 0 && <span>If only the network has failed, another page may work:</span>}
            {silent.map((n) => opener(n.name, "link", `Try ${n.name}`))}
        </div>
    );
}
