// Holds the lanes of a caller that has the id of a connected process, and names no data directory,
// as in releases up to 0.9.0. It may be a copy, which must stop, or a healthy node of another
// cluster with the same id, which must not. Only its gossip tells. So it is accepted once, nothing
// of it reaches the node, and its next handshake is judged by the directories in that gossip.

import type { Clock, Timer } from '../../ports/clock.ts';
import type { Frame } from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';
import type { Handshake } from '../protocol/handshake.ts';

/** Milliseconds for the gossip. A caller that sends none counts as a copy. */
const gossipMsMax = 2_000;
/** Callers that are remembered; the oldest goes first. */
export const callersMax = 256;

/** The held lanes of one node, and what their callers have shown. */
export class Quarantine<Held extends { readonly handshake: Handshake; end(): void }> {
  readonly #clock: Clock;
  readonly #deadlines: Map<Held, Timer> = new Map();
  /** By the caller's start id. */
  readonly #directories: Map<string, readonly string[]> = new Map();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get lanes(): Held[] {
    return [...this.#deadlines.keys()];
  }

  /** The directories that a caller names, or has shown here. */
  directoriesOf({ directories, startId }: Handshake): readonly string[] | undefined {
    return directories ?? this.#directories.get(startId);
  }

  add(lane: Held): void {
    const giveUp = (): void => this.#dismiss(lane.handshake, []);
    this.#deadlines.set(lane, setDeadline(this.#clock, gossipMsMax, giveUp));
  }

  remove(lane: Held): void {
    this.#deadlines.get(lane)?.cancel();
    this.#deadlines.delete(lane);
  }

  /** Consumes a frame if its sender is held here. */
  tryTake(handshake: Handshake, { items }: Frame): boolean {
    if (this.#deadlines.size === 0 || this.#lanesOf(handshake).length === 0) return false;
    const gossip = items.find((item) => item.kind === 'genesis');
    if (gossip !== undefined)
      this.#dismiss(handshake, gossip.complete ? gossip.acceptances.map(({ nonce }) => nonce) : []);
    return true;
  }

  #lanesOf({ startId }: Handshake): Held[] {
    return this.lanes.filter((lane) => lane.handshake.startId === startId);
  }

  #dismiss(handshake: Handshake, directories: readonly string[]): void {
    this.#directories.set(handshake.startId, directories);
    const [oldest = handshake.startId] = this.#directories.keys();
    if (this.#directories.size > callersMax) this.#directories.delete(oldest);
    for (const lane of this.#lanesOf(handshake)) lane.end();
  }
}
