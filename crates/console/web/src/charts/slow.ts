// Answers "is it slow, and where": compares the last minute with what is usual.

import { duration } from "../format";
import type { Verdict } from "../verdict";
import type { Measured } from "./history";
import { type Line, answerTimes, commitParts, diskTimes, probeTimes, processorParts } from "./table";

/**
 * A commit that takes less than this is never called slow. The same holds for half of it, for a part of a
 * commit.
 */
const FLOOR_S = 0.01;
/** How many times the usual time counts as slow. */
const FACTOR = 3;
const RECENT_S = 60;
/** Above this share of their time, the processors let everything wait. In percent. */
const FULL = 90;

const USUAL = "That is usual for the time that the charts show.";

interface Level {
    name: string;
    recent: number;
    usual: number;
}

/** The lines that have recent values. */
function levels(lines: Line[], times: number[]): Level[] {
    const from = (times.at(-1) ?? 0) - RECENT_S;
    return lines.flatMap(({ name, values }) => {
        const isKnown = (value: number | null): value is number => value !== null;
        const latest = values.filter((_, index) => (times[index] ?? 0) > from).filter(isKnown);
        const all = values.filter(isKnown).sort((a, b) => a - b);
        if (latest.length === 0) return [];
        const recent = latest.reduce((sum, value) => sum + value, 0) / latest.length;
        return [{ name, recent, usual: all[Math.floor(all.length / 2)] ?? recent }];
    });
}

const isHigh = ({ recent, usual }: Omit<Level, "name">, floor: number) =>
    recent > floor && recent > usual * FACTOR;

const ms = (seconds: number) => duration(seconds * 1000);

/** Judges the commits. `null`: this node knows nothing about them. */
export function judgeCommits(measured: Measured): Verdict | null {
    const [own, standby] = levels(commitParts(measured.metrics), measured.times);
    if (!own || !standby) return null;
    const whole = { recent: own.recent + standby.recent, usual: own.usual + standby.usual };
    if (!isHigh(whole, FLOOR_S)) {
        return {
            tone: "good",
            headline: `Commits take about ${ms(whole.recent)}.`,
            todo: USUAL,
        };
    }
    return {
        tone: "warn",
        headline: `Commits are slow: ${ms(whole.recent)} instead of ${ms(whole.usual)}.`,
        todo: standby.recent > own.recent ? remoteCause(measured) : localCause(measured),
    };
}

/** Judges the primary as this node sees it from outside. `null`: no recent probe has succeeded. */
export function judgeProbes({ times, metrics }: Measured): Verdict | null {
    const [probe] = levels(probeTimes(metrics), times);
    if (!probe) return null;
    const isSlow = isHigh(probe, FLOOR_S);
    return {
        tone: isSlow ? "warn" : "good",
        headline: `From here, a ${probe.name} take about ${ms(probe.recent)}.`,
        todo: isSlow
            ? `They usually take ${ms(probe.usual)}. The primary's page shows where the time goes.`
            : USUAL,
    };
}

/** Why the standbys take long, and what to look at. */
function remoteCause({ times, metrics }: Measured): string {
    const answers = levels(answerTimes(metrics), times).sort((a, b) => b.recent - a.recent);
    const slow = answers.filter((answer) => isHigh(answer, FLOOR_S / 2));
    const worst = slow[0];
    if (!worst) return "The time goes into the standbys. Open their pages, and look at their disks.";
    const answer = `an answer takes ${ms(worst.recent)}`;
    return slow.length > 1 && slow.length === answers.length
        ? `The network to all other nodes is slow: ${answer}. So most likely the cause is at this node.`
        : `The network to ${worst.name} is slow: ${answer}. Look at the link between the two zones.`;
}

/** Why this node takes long, and what to look at. */
function localCause({ times, metrics }: Measured): string {
    const disk = levels(diskTimes(metrics), times).find((one) => isHigh(one, FLOOR_S / 2));
    if (disk) {
        const advice = "See what else uses it. A switchover takes the load away from it.";
        return `The ${disk.name} disk is slow: a write takes ${ms(disk.recent)}. ${advice}`;
    }
    const busy = levels(processorParts(metrics), times).reduce((sum, part) => sum + part.recent, 0);
    return busy > FULL
        ? "The processors are fully busy. Look for expensive queries, or for other programs on this machine."
        : "The time goes into the database itself. Look for locks and long transactions.";
}
