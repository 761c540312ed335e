// An alarm: what is wrong, what to do, and what the nodes have found.

import { openAction } from "../../actions/draft";
import { adviceFor } from "../../advice";
import type { TroubleView } from "../../api/types";
import { duration, moment, sentence } from "../../format";
import { now, status } from "../../state/cluster";
import { hrefOf } from "../../state/route";
import { Control } from "../../ui/control";
import { Command, Facts, Prose } from "../../ui/parts";
import { Shape } from "../../ui/shape";
import { Runbook } from "./runbook";

export function Alarm({ alarm }: { alarm: TroubleView }) {
    const advice = adviceFor(alarm);
    const tone = alarm.severity === "critical" ? "bad" : "warn";
    const failed = alarm.checks.filter((check) => !check.ok).length;
    const node = status.value?.nodes.find((n) => n.name === alarm.about && n.state !== "unreachable");
    const summary = failed > 0 ? `${failed} of ${alarm.checks.length} checks failed` : "What is known";
    return (
        <article class={`alarm ${tone}`} aria-label={`Alarm: ${alarm.title}`}>
            <Shape tone={tone} size={18} />
            <div>
                <h2>{alarm.title}</h2>
                <Prose text={sentence(alarm.text)} />
                <p class="quiet">
                    {alarm.severity === "critical" ? "Critical" : "Warning"}, since{" "}
                    {moment(alarm.since_ms, now.value)} ({duration(Math.max(0, now.value - alarm.since_ms))})
                    {alarm.acknowledged_by !== null && <>. {alarm.acknowledged_by} takes care of it</>}
                </p>
                <Prose text={advice.todo} />
                {advice.command && <Command text={advice.command} />}
                <div class="row">
                    {alarm.acknowledged_by === null && (
                        <Control onClick={() => openAction({ act: "acknowledge", trouble: alarm.id })}>
                            I take care of it …
                        </Control>
                    )}
                    {advice.action === "rebuild" && alarm.about && (
                        <Control onClick={() => openAction({ act: "rebuild", node: alarm.about ?? "" })}>
                            Rebuild {alarm.about} …
                        </Control>
                    )}
                    {node && <a href={hrefOf("logs", { from: node.name })}>Read the logs</a>}
                </div>
                <Runbook id={alarm.id} />
                <details>
                    <summary>{summary}</summary>
                    <ul class="checks">
                        {alarm.checks.map((check) => (
                            <li key={`${check.node} ${check.check}`}>
                                <Shape tone={check.ok ? "good" : "bad"} />
                                <span>
                                    {check.node} → {check.check}: {!check.ok && <strong>failed, </strong>}
                                    {check.text}
                                </span>
                            </li>
                        ))}
                    </ul>
                    <Facts rows={[...Object.entries(alarm.evidence), ["Id", alarm.id]]} />
                </details>
            </div>
        </article>
    );
}
