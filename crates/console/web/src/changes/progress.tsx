// Follows a revision until all nodes have it, or until it is rolled back.

import type { RolloutStatus } from "../api/types";
import { useReading } from "../api/use-reading";
import { list, sentence } from "../format";
import { Note } from "../ui/parts";
import type { Tone } from "../verdict";

export function RolloutProgress({ revision, isRestart }: { revision: number; isRestart?: boolean }) {
    const [rollout, failure] = useReading<RolloutStatus>(`/v1/rollout?revision=${revision}`, 700);
    const [tone, text, more] = judge(revision, rollout, isRestart);
    return (
        <div role="status">
            <Note tone={failure ? "unknown" : tone}>
                <strong>{text}</strong> {failure ? sentence(failure.message) : more}
            </Note>
        </div>
    );
}

function judge(revision: number, rollout: RolloutStatus | null, isRestart = false): [Tone, string, string?] {
    if (!rollout || rollout.revision < revision) return ["busy", `Asking for revision ${revision} …`];
    const { rolled_back, step, away } = rollout;
    const what = isRestart ? "The restart" : `Revision ${revision}`;
    if (rolled_back) return ["bad", `${what} was undone.`, sentence(rolled_back)];
    if (step) return ["busy", `${what} is under way.`, sentence(step)];
    const done = isRestart ? "The restart is done." : `Done: revision ${revision} is in force.`;
    return away.length > 0 ? ["warn", done, `${list(away)} will get it when back.`] : ["good", done];
}
