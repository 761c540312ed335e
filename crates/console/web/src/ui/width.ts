// The width of an element, for drawings in pixels.

import type { RefObject } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";

/** The width of the element's content. 0: the element is not laid out yet. */
export function useWidth(element: RefObject<HTMLElement | null>): number {
    const [width, setWidth] = useState(0);
    useLayoutEffect(() => {
        if (!element.current) return;
        const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)));
        observer.observe(element.current);
        return () => observer.disconnect();
    }, []);
    return width;
}
