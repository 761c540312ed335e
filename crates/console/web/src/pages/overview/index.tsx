// The first page: is it well, who leads, what is under way, what needs a person.

import { openAction } from "../../actions/draft";
import type { Status } from "../../api/types";
import { useAvailability } from "../../state/availability";
import { now, status } from "../../state/cluster";
import { age, isStale } from "../../state/connection";
import { Control } from "../../ui/control";
import { OtherNodes } from "../../ui/other-nodes";
import { Headline } from "../../ui/parts";
import { type Verdict, alarmsOf, verdictOf } from "../../verdict";
import { ReplicaLine } from "../replicas";
import { Alarm } from "./alarm";
import { AvailabilityMonth } from "./availability";
import { Latest } from "./latest";
import { Resources } from "./resources";
import { Restraints } from "./restraints";
import { Topology } from "./topology";
import { UnderWay } from "./under-way";

export function OverviewPage() {
    useAvailability();
    const known = status.value;
    if (!known) return null;
    const verdict = verdictOf(known, now.value);
    const lost: Verdict = {
        tone: "unknown",
        headline: "The state of the cluster is unknown.",
        todo: `This page has lost its node. What follows is ${age()} old. Look at another node's page.`,
    };
    const alarms = alarmsOf(known);
    return (
        <>
            <Headline {...(isStale() ? lost : verdict)}>{known.leader === null && <OtherNodes />}</Headline>
            {alarms.map((alarm) => (
                <Alarm key={alarm.id} alarm={alarm} />
            ))}
            <Topology known={known} />
            <ReplicaLine known={known} />
            <Controls known={known} />
            <Restraints known={known} />
            <UnderWay known={known} />
            <Resources known={known} />
            <div class="columns">
                <AvailabilityMonth known={known} />
                <Latest />
            </div>
        </>
    );
}

function Controls({ known }: { known: Status }) {
    return (
        <div class="row controls">
            <Control onClick={() => openAction({ act: "switchover" })}>
                Switch over …
            </Control>
            <Control onClick={() => openAction({ act: known.paused === null ? "pause" : "resume" })}>
                {known.paused === null ? "Pause repair …" : "Resume repair …"}
            </Control>
            {known.caution && known.paused === null && (
                <Control onClick={() => openAction({ act: "resume" })}>Resume repair …</Control>
            )}
            <Control onClick={() => openAction({ act: "failover" })}>
                Fail over …
            </Control>
        </div>
    );
}
