// A node reports what it does as structured events, which adapters turn into logs and metrics. An
// observer must not block or throw; what it throws is ignored.

import { withJsonForm } from '../base/error-json.ts';
import { withHostSources } from '../base/sources.ts';
import { onRejection } from '../base/thenables.ts';

/**
 * An event. `fields` are plain JSON values, except `error`: an `Error`, or any other value that was
 * thrown. As JSON, an `Error` keeps its message and cause.
 */
export interface ObservedEvent {
  readonly level: 'debug' | 'info' | 'warn' | 'error';
  /** What happened, in kebab-case: `leader-changed`, `peer-connected`, … */
  readonly name: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

/** Receives a node's log events. It must not block; what it throws is ignored. */
export type Observer = (event: ObservedEvent) => void;

/** Ignores all events. */
export const silentObserver: Observer = () => {};

/**
 * Protects the caller from an observer that throws or rejects, and gives the error of an event a
 * JSON form.
 */
export function guardedObserver(observer: (event: ObservedEvent) => unknown): Observer {
  return (event) => {
    try {
      // An event may arise within a command, and on one replica only.
      const returned = withHostSources(() => observer(readyForJson(event)));
      onRejection(returned, () => {});
    } catch {
      // There is no other observer to report it to.
    }
  };
}

function readyForJson(event: ObservedEvent): ObservedEvent {
  const { error } = event.fields;
  if (!(error instanceof Error)) return event;
  const shown = withJsonForm(error);
  return shown === error ? event : { ...event, fields: { ...event.fields, error: shown } };
}
