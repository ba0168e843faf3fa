// Keeps the log readable when thousands of partitions do the same at once: on a crowded node, only the first events of a
// name have their level. The others are `debug`, and one line gives their number.

import type { ObservedEvent } from '../../ports/observer.ts';
import { type Host, isCrowded } from '../host.ts';

/** Events of one name per election timeout. */
export const massEventsMax = 16;

/** Logs an event that all partitions may have at the same time. */
export function observeMassEvent(host: Host, event: ObservedEvent): void {
  const count = (host.massEvents.get(event.name) ?? 0) + 1;
  if (isCrowded(host)) host.massEvents.set(event.name, count);
  host.observe(count > massEventsMax ? { ...event, level: 'debug' } : event);
}

/** Called once per election timeout. */
export function sumUpMassEvents(host: Host): void {
  for (const [eventName, total] of host.massEvents) {
    const fields = { eventName, count: total - massEventsMax };
    if (fields.count > 0) host.observe({ level: 'info', name: 'events-omitted', fields });
  }
  host.massEvents.clear();
}
