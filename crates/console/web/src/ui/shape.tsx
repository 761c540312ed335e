// Each state has a shape as well as a colour, and stands beside a word.

import type { JSX } from "preact";

import type { Tone } from "../verdict";

const SHAPES: Record<Tone, JSX.Element> = {
    good: <circle cx="8" cy="8" r="6" />,
    busy: (
        <>
            <circle class="hollow" cx="8" cy="8" r="5.25" />
            <path d="M8 2.75a5.25 5.25 0 0 1 0 10.5z" />
        </>
    ),
    warn: <path d="M8 1.6 15 14H1z" />,
    bad: <path d="M8 .6 15.4 8 8 15.4.6 8z" />,
    unknown: <rect x="2" y="6.5" width="12" height="3" rx="1.5" />,
};

export function Shape({ tone, size = 12 }: { tone: Tone; size?: number }) {
    return (
        <svg class={`shape ${tone}`} viewBox="0 0 16 16" width={size} height={size} aria-hidden="true">
            {SHAPES[tone]}
        </svg>
    );
}
