// Keeps the log readable when thousands of partitions do the same at once: on a node with many
// partitions (`isCrowded`), only the first events of a name keep their level. The others are
// `debug`, and one line gives their number.

import type { ObservedEvent } from '../../ports/observer.ts';
import { isCrowded } from './replicas.ts';
import type { Replicas } from './state/context.ts';

/** Events of one name per election timeout. */
export const massEventsMax = 16;

/** Logs an event that all partitions may have at the same time. */
export function observeMassEvent(replicas: Replicas, event: ObservedEvent): void {
  const count = (replicas.massEvents.get(event.name) ?? 0) + 1;
  if (isCrowded(replicas)) replicas.massEvents.set(event.name, count);
  replicas.observe(count > massEventsMax ? { ...event, level: 'debug' } : event);
}

/** Called once per election timeout. */
export function sumUpMassEvents(replicas: Replicas): void {
  for (const [eventName, total] of replicas.massEvents) {
    const fields = { eventName, count: total - massEventsMax };
    if (fields.count > 0) replicas.observe({ level: 'info', name: 'events-omitted', fields });
  }
  replicas.massEvents.clear();
}
