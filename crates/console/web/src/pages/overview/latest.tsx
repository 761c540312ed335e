// What has happened lately. A change of the primary is one line.

import { moment } from "../../format";
import { group, isIncident } from "../../incidents";
import { pauseOf } from "../../state/availability";
import { events, now } from "../../state/cluster";
import { hrefOf } from "../../state/route";
import { Section } from "../../ui/parts";

/** How many lines there are. The timeline has all of them. */
const LINES = 6;

export function Latest() {
    const items = group(events.value).slice(-LINES).reverse();
    return (
        <Section title="Latest events" aside={<a href={hrefOf("timeline")}>All events</a>}>
            <ul class="latest">
                {items.map((item) => {
                    const event = isIncident(item) ? item.steps[0]?.event : item;
                    const at = isIncident(item) ? item.beganMs : Date.parse(item.time);
                    return (
                        <li key={event?.number}>
                            <a href={hrefOf("timeline", { at: String(event?.number) })}>
                                <time class="number">{moment(at, now.value)}</time>
                                {isIncident(item) ? (
                                    <span>
                                        {item.title} <span class="quiet number">{pauseOf(item)}</span>
                                    </span>
                                ) : (
                                    <span>{item.text}</span>
                                )}
                            </a>
                        </li>
                    );
                })}
            </ul>
        </Section>
    );
}
