// A path of the API that a part of the page reads again and again.

import { useEffect, useState } from "preact/hooks";

import { type ApiFailure, api } from "./client";

/** The last answer, and the failure of the last try. A new `version` causes a reading at once. */
export function useReading<T>(path: string, pauseMs: number, version = ""): [T | null, ApiFailure | null] {
    const [reading, setReading] = useState<[T | null, ApiFailure | null]>([null, null]);
    useEffect(() => {
        let isCurrent = true;
        let timer: ReturnType<typeof setTimeout> | undefined;
        const read = async () => {
            await api<T>(path).then(
                (answer) => isCurrent && setReading([answer, null]),
                (failure: ApiFailure) => isCurrent && setReading(([last]) => [last, failure]),
            );
            if (isCurrent) timer = setTimeout(read, pauseMs);
        };
        void read();
        return () => {
            isCurrent = false;
            clearTimeout(timer);
        };
    }, [path, pauseMs, version]);
    return reading;
}
