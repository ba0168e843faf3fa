// The event listeners of a node. They are called after the fact, one after the other. The error of
// a listener is logged, and affects neither the node nor the other listeners.

import { onRejection } from '../../base/thenables.ts';
import type { Observer } from '../../ports/observer.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import type { NodeEvents } from './api/node.ts';
import { badArgument } from './bad-argument.ts';

type Listener<Name extends keyof NodeEvents> = (event: NodeEvents[Name]) => void;

export const eventNames: ReadonlySet<string> = new Set<keyof NodeEvents>([
  'restoreStarted',
  'entryRestored',
  'restoreFinished',
  'entryReplicated',
  'snapshotRestored',
  'replicationError',
  'leaderChanged',
  'membershipChanged',
  'rosterChanged',
  'partitionsChanged',
  'keysMoved',
  'replicaReleased',
  'removed',
]);

export interface EventHub {
  readonly on: <Name extends keyof NodeEvents>(name: Name, listener: Listener<Name>) => void;
  readonly off: <Name extends keyof NodeEvents>(name: Name, listener: Listener<Name>) => void;
  /** Whether the event has listeners. If it has none, its data need not be created. */
  has(name: keyof NodeEvents): boolean;
  /** Whether `entryReplicated` or `entryRestored` has listeners, which every batch asks. */
  readonly hasEntryListeners: boolean;
  /**
   * Whether `entryRestored` has had a listener since the start, or one for which the store keeps a
   * long log. A program that removes it after the replay still needs the entries at its next start.
   */
  readonly hasHadRestoreListener: boolean;
  /** Called when a listener has failed at an entry. */
  onEntryFailed?: (entry: Pick<CommittedEntry, 'partitionId' | 'index'>) => void;
  emit<Name extends keyof NodeEvents>(name: Name, event: NodeEvents[Name]): void;
}

export function eventHub(observe: Observer, hasHadRestoreListener = false): EventHub {
  const listeners = new Map<keyof NodeEvents, Set<(event: never) => void>>();
  const has = (name: keyof NodeEvents): boolean => (listeners.get(name)?.size ?? 0) > 0;
  const noteChange = (): void => {
    hub.hasEntryListeners = has('entryReplicated') || has('entryRestored');
    hub.hasHadRestoreListener ||= has('entryRestored');
  };
  const hub: EventHub & { hasEntryListeners: boolean; hasHadRestoreListener: boolean } = {
    hasEntryListeners: false,
    hasHadRestoreListener,
    on(name, listener) {
      if (!eventNames.has(name)) {
        throw badArgument('name', `${name}; the events are ${[...eventNames].join(', ')}`);
      }
      if (typeof listener !== 'function') throw badArgument('listener', listener);
      const known = listeners.get(name);
      if (known === undefined) listeners.set(name, new Set([listener]));
      else known.add(listener);
      noteChange();
    },
    off(name, listener) {
      listeners.get(name)?.delete(listener);
      noteChange();
    },
    has,
    emit(name, event) {
      const report = (error: unknown): void => {
        observe({ level: 'error', name: 'listener-failed', fields: { event: name, error } });
        if ('entry' in event) hub.onEntryFailed?.(event.entry);
      };
      for (const listener of listeners.get(name) ?? []) {
        try {
          // An asynchronous listener is not awaited, but its rejection must not end the process.
          onRejection((listener as (event: unknown) => unknown)(event), report);
        } catch (error) {
          report(error);
        }
      }
    },
  };
  return hub;
}
