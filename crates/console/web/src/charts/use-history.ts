// Keeps the history of some metrics up to date while the page is visible.

import { useEffect, useState } from "preact/hooks";

import { ApiFailure, nodeNow } from "../api/client";
import { HistoryReader, type Measured, RANGES } from "./history";
import type { Chart } from "./table";

export type RangeName = keyof typeof RANGES;

/** The values that these charts need. `null`: they are not loaded yet. */
export function useHistory(name: RangeName, charts: Chart[]): Measured | ApiFailure | null {
    const [measured, setMeasured] = useState<Measured | ApiFailure | null>(null);
    useEffect(() => {
        const range = RANGES[name];
        const reader = new HistoryReader(
            range,
            charts.flatMap((chart) => chart.metrics),
        );
        let isCurrent = true;
        const read = async () => {
            if (document.hidden) return;
            try {
                const found = await reader.read(nodeNow());
                if (isCurrent) setMeasured(found);
            } catch (failure) {
                if (isCurrent)
                    setMeasured((old) =>
                        old === null || old instanceof ApiFailure ? (failure as ApiFailure) : old,
                    );
            }
        };
        void read();
        const timer = setInterval(read, Math.max(3, range.step) * 1000);
        return () => {
            isCurrent = false;
            clearInterval(timer);
        };
    }, [name]);
    return measured;
}
