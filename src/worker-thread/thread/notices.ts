// Sends the node's events, lines of log output and measured durations from the node's thread to the
// application's. If the application is busy, they would pile up there without bound, so those
// beyond a limit are dropped. Events that carry a log entry are never dropped: their partition
// stops applying until the application has caught up.

import type { Layers } from '../../node/layers.ts';
import { pauseApplying } from '../../node/replica/units/stages.ts';
import type { NodeEvents } from '../../node/shared/api/node.ts';
import type { Instruments } from '../../node/shared/state/telemetry.ts';
import type { ObservedEvent, Observer } from '../../ports/observer.ts';
import type { CallbackId } from '../channel.ts';
import type { ChannelToApplication } from '../protocol.ts';
import { itemBytes } from '../streams.ts';

type Name = keyof NodeEvents;

export const noticeLimits = {
  /** Lines of the log, and durations. */
  linesMax: 16_384,
  /** Four events for each partition, at the highest number of partitions. */
  eventsMax: 262_144,
  entryBytesMax: 4_194_304,
} as const;

export class Notices {
  readonly #channel: ChannelToApplication;
  readonly #lines: Backlog;
  readonly #events: Backlog;
  readonly #entries: Backlog;
  readonly #listeners = new Map<Name, (event: NodeEvents[Name]) => void>();

  constructor(channel: ChannelToApplication) {
    this.#channel = channel;
    this.#lines = new Backlog(channel, noticeLimits.linesMax);
    this.#events = new Backlog(channel, noticeLimits.eventsMax);
    this.#entries = new Backlog(channel, noticeLimits.entryBytesMax);
  }

  /** @param logger an adapter's logger; default: the node's logger */
  log(event: ObservedEvent, logger?: CallbackId<Observer>): void {
    if (!this.#lines.tryAdd('log')) return;
    if (logger === undefined) this.#channel.tell('log', event);
    else this.#channel.tell(logger, event);
  }

  wantDurations({ telemetry }: Layers, isWanted: boolean): void {
    const record: Instruments['record'] = (name, durationMs) => {
      // The calls of services are timed in the application's thread.
      if (name !== 'call' && this.#lines.tryAdd('log'))
        this.#channel.tell('duration', name, durationMs);
    };
    telemetry.instruments = isWanted ? { record, close() {} } : undefined;
  }

  listen(layers: Layers, name: Name, isWanted: boolean): void {
    const listener = this.#listeners.get(name) ?? ((event) => this.#send(layers, name, event));
    this.#listeners.set(name, listener);
    layers.events[isWanted ? 'on' : 'off'](name, listener);
  }

  #send(layers: Layers, name: Name, event: NodeEvents[Name]): void {
    if (!('entry' in event)) {
      if (this.#events.tryAdd('events')) this.#channel.tell('event', name, event);
      return;
    }
    const partition = layers.replicas.partitions.get(event.entry.partitionId);
    // For a partition with an application machine, the application's thread emits the entry events
    // itself.
    if (partition === undefined || (partition.id !== 0 && partition.machine !== undefined)) return;
    this.#channel.tell('event', name, event);
    this.#entries.add(itemBytes + event.entry.data.length);
    if (!this.#entries.isFull || partition.applyState.stage !== 'ready') return;
    void pauseApplying(layers.replicas, partition, 'awaitingListeners', () =>
      this.#channel.call('ping'),
    );
  }
}

/**
 * Counts what the application may not have handled yet. A ping is sent after every quarter of the
 * limit; its answer acknowledges everything sent before it.
 */
class Backlog {
  readonly #channel: ChannelToApplication;
  readonly #max: number;
  #sentCount = 0;
  #sentAtLastPing = 0;
  #handledCount = 0;
  #droppedCount = 0;

  constructor(channel: ChannelToApplication, max: number) {
    this.#channel = channel;
    this.#max = max;
  }

  get isFull(): boolean {
    return this.#sentCount - this.#handledCount >= this.#max;
  }

  add(amount: number): void {
    this.#sentCount += amount;
    const sent = this.#sentCount;
    if (sent - this.#sentAtLastPing < this.#max / 4) return;
    this.#sentAtLastPing = sent;
    void this.#channel.call('ping').then(() => {
      this.#handledCount = sent;
    });
  }

  /**
   * Counts one notice. If the backlog is full, the log later says how many notices of this kind
   * were dropped.
   */
  tryAdd(kind: 'log' | 'events'): boolean {
    if (!this.isFull) {
      this.add(1);
      return true;
    }
    if (++this.#droppedCount > 1) return false;
    void this.#channel.call('ping').then(() => {
      const fields = { kind, count: this.#droppedCount };
      this.#droppedCount = 0;
      this.#channel.tell('log', { level: 'error', name: 'notices-dropped', fields });
    });
    return false;
  }
}
