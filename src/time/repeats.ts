// Limits repeated warnings in a log: a peer with a wrong clock causes a warning with every message,
// and a busy host with every tick. The first warning of a kind is reported at once. After that,
// the latest warning is reported every few seconds, with the number of the omitted ones. Warnings
// that unauthenticated callers can cause are also limited at their source, for observers without
// this limit (`refusal-log.ts`); their counts are added up here.

import { invalidArgument } from '../base/errors.ts';
import type { Clock } from '../ports/clock.ts';
import { guardedObserver, type ObservedEvent, type Observer } from '../ports/observer.ts';
import { systemClock } from './system-clock.ts';

/** Milliseconds between two warnings of one kind. */
const quietMsDefault = 10_000;
/** The highest number of kinds; further ones count as one kind. */
export const kindsMax = 256;
const otherKinds = 'others';
/** Its source has a limit, and the rest may be the only trace of a timer. */
const unlimitedName = 'timer-failed';
/** Fields that name the subject of an event. */
const subjectFields = ['peer', 'from', 'address', 'partitionId'] as const;

/** An observer that delays some events. */
export interface LimitedObserver extends Observer {
  /** Reports delayed events now. Call it before the process ends. */
  flush(): void;
}

/** Warnings with one name about one subject. */
interface Kind {
  readonly name: string;
  readonly subject: string;
  /** When a warning of this kind was last reported, on the monotonic clock. */
  reportedMs: number;
  /** The latest warning that is not reported yet. */
  pendingWarning: ObservedEvent | undefined;
  /** The warnings before `pendingWarning` that were omitted. */
  unreportedCount: number;
}

/**
 * Forwards events to `observer`, but warnings and errors of one kind (the same name, about the same
 * peer or partition) at most every `quietMs`. In between only the latest event is kept. That event
 * is reported at the end of the time, with `unreportedCount`, the number of omitted events before
 * it. Events of the levels `info` and `debug` are forwarded at once; before an `info`, delayed
 * events about the same peer or partition are reported, so that the order is kept. No
 * `timer-failed` is omitted.
 *
 * @param quietMs default: ten seconds
 * @throws INVALID_ARGUMENT `observer` is not a function
 */
export function limitRepeats(
  observer: Observer,
  {
    clock = systemClock,
    quietMs = quietMsDefault,
  }: { readonly clock?: Clock; readonly quietMs?: number } = {},
): LimitedObserver {
  if (typeof observer !== 'function') {
    throw invalidArgument(
      'observer',
      'limitRepeats needs an observer: pass a function that takes events',
    );
  }
  const report = guardedObserver(observer);
  /** By name and subject, the least recently reported first. */
  const kinds = new Map<string, Kind>();
  let isSweeping = false;

  function observe(event: ObservedEvent): void {
    const subject = subjectOf(event);
    if ((event.level === 'warn' || event.level === 'error') && event.name !== unlimitedName) {
      limit(event, subject);
      return;
    }
    // An earlier "disconnected" must not follow "connected".
    if (event.level === 'info') reportHeld((kind) => kind.subject === subject);
    report(event);
  }

  function limit(event: ObservedEvent, subject: string): void {
    const kindKey = `${event.name} ${subject}`;
    const name = kinds.has(kindKey) || kinds.size < kindsMax ? kindKey : otherKinds;
    const kind = kinds.get(name);
    if (kind === undefined) {
      const reportedMs = clock.monotonicMs();
      kinds.set(name, { name, subject, reportedMs, pendingWarning: undefined, unreportedCount: 0 });
      if (!isSweeping) clock.setTimer(quietMs, sweep);
      isSweeping = true;
      report(event);
      return;
    }
    if (kind.pendingWarning !== undefined)
      kind.unreportedCount += 1 + unreportedCountOf(kind.pendingWarning);
    kind.pendingWarning = event;
  }

  /** Reports events that were delayed for `quietMs`, and removes kinds without new events. */
  function sweep(): void {
    const endMs = clock.monotonicMs() - quietMs;
    reportHeld(({ reportedMs }) => reportedMs <= endMs);
    for (const { name, reportedMs } of kinds.values()) if (reportedMs <= endMs) kinds.delete(name);
    const [oldest] = kinds.values();
    isSweeping = oldest !== undefined;
    if (oldest !== undefined) clock.setTimer(Math.max(0, oldest.reportedMs - endMs), sweep);
  }

  function reportHeld(isDue: (kind: Kind) => boolean): void {
    for (const kind of [...kinds.values()].filter(
      (each) => each.pendingWarning !== undefined && isDue(each),
    )) {
      const event = kind.pendingWarning as ObservedEvent;
      const unreportedCount = kind.unreportedCount + unreportedCountOf(event);
      kinds.delete(kind.name);
      kinds.set(kind.name, {
        ...kind,
        reportedMs: clock.monotonicMs(),
        pendingWarning: undefined,
        unreportedCount: 0,
      });
      report(
        unreportedCount === 0 ? event : { ...event, fields: { ...event.fields, unreportedCount } },
      );
    }
  }

  return Object.assign(observe, { flush: () => reportHeld(() => true) });
}

function subjectOf({ fields }: ObservedEvent): string {
  return JSON.stringify(
    subjectFields.map((name) => fields[name]).filter((value) => value !== undefined),
  );
}

/** Some events already carry a count from their source. */
function unreportedCountOf({ fields }: ObservedEvent): number {
  return Number(fields.unreportedCount ?? 0);
}
