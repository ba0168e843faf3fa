// Tracks the inbound connections of peers, one per peer and lane (traffic class: control, bulk or
// snapshot). A newer connection of the same process replaces the older one, which may still deliver
// what is in flight. When a second process connects with the identity of a connected one, the older
// one is pinged: if it answers, the new one is refused. But a stranger gives way to the member.

import { assert } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import type { Clock, Timer } from '../../ports/clock.ts';
import type { DirectoryChecks } from '../../ports/directories.ts';
import { Lane, type NodeId } from '../../ports/transport.ts';
import { setDeadline } from '../protocol/deadline.ts';
import { copiedNodeError, type Handshake, occupiedIdError } from '../protocol/handshake.ts';
import type { Secret } from '../security/secret-ring.ts';
import type { Link } from '../shared/link.ts';

/** Milliseconds that a replaced lane has to deliver what is in flight. */
const finishMsMax = 2_000;
/**
 * Milliseconds that a connected process has to answer when another one connects with its identity.
 */
const challengeMsMax = 1_000;

/** An inbound lane whose handshake was accepted. */
export interface InboundLane {
  readonly handshake: Handshake;
  readonly link: Link;
  /** Reaches the process itself, where a proxy may answer the PINGs of `link`. */
  readonly pings?: Pick<Link, 'ping'> | undefined;
  /** The secret that the peer authenticated with; undefined without a shared secret. */
  readonly secret: Secret | undefined;
  /**
   * Closes the lane, so that nothing more is received. The lane is no longer listed when this
   * returns.
   */
  end(): void;
}

/** The inbound lanes of one node. */
export class InboundLanes {
  readonly #clock: Clock;
  readonly #checks: DirectoryChecks | undefined;
  readonly #lanes: Map<string, InboundLane> = new Map();
  /**
   * Lanes replaced by a newer one of the same process, at most one each. Invariant: the newer one
   * is in `#lanes`.
   */
  readonly #replacedLanes: Map<string, FormerLane> = new Map();
  /** Lanes whose process is being checked, and who waits for the result. */
  readonly #challenges: Map<InboundLane, Challenge> = new Map();

  constructor(clock: Clock, checks?: DirectoryChecks) {
    this.#clock = clock;
    this.#checks = checks;
  }

  /**
   * Checks whether another process with the caller's identity is alive.
   *
   * @param decide called once, immediately or within a second; undefined admits the caller
   */
  admit(handshake: Handshake, decide: (error: KommanderError | undefined) => void): void {
    const rival = this.#conflictingLane(handshake);
    if (rival === undefined) return decide(undefined);
    this.#challenge(rival, (isAlive) => {
      if (isAlive && !this.#checks?.displaces(handshake, rival.handshake)) {
        // NODE_COPIED stops the caller. One that names no directory may be a healthy node of
        // another cluster with the same id, so it is only kept out.
        const mayBeTwin = this.#checks !== undefined && handshake.directories === undefined;
        if (mayBeTwin) return decide(occupiedIdError(handshake.nodeId));
        return decide(copiedNodeError(handshake, rival.handshake));
      }
      const { nodeId, startId } = rival.handshake;
      this.endWhere(
        (lane) => lane.handshake.nodeId === nodeId && lane.handshake.startId === startId,
      );
      // Another process may have connected in the meantime.
      this.admit(handshake, decide);
    });
  }

  get count(): number {
    return this.#lanes.size + this.#replacedLanes.size;
  }

  /** Whether a peer has opened the two lanes that replication needs. */
  hasPeer(nodeId: NodeId): boolean {
    return [Lane.control, Lane.bulk].every((lane) => this.#lanes.has(keyOf({ lane, nodeId })));
  }

  add(lane: InboundLane): void {
    const key = keyOf(lane.handshake);
    this.#replacedLanes.get(key)?.lane.end();
    assert(!this.#replacedLanes.has(key), 'a closed lane is no longer listed');
    const present = this.#lanes.get(key);
    this.#lanes.set(key, lane);
    if (present === undefined) return;
    const deadline = this.#clock.setTimer(finishMsMax, () => present.end());
    this.#replacedLanes.set(key, { lane: present, deadline });
  }

  /**
   * Removes a closed lane. Idempotent. If it had replaced an older lane that is still open, that
   * one becomes current again: the peer may never have learned that the new one was accepted.
   */
  remove(lane: InboundLane): void {
    const key = keyOf(lane.handshake);
    const former = this.#replacedLanes.get(key);
    const isPresent = this.#lanes.get(key) === lane;
    if (isPresent) this.#lanes.delete(key);
    if (former !== undefined && (isPresent || former.lane === lane)) {
      former.deadline.cancel();
      this.#replacedLanes.delete(key);
      if (isPresent) this.#lanes.set(key, former.lane);
    }
    this.#settle(lane, false);
  }

  /** Closes all lanes for which `isUnwanted` returns true. */
  endWhere(isUnwanted: (lane: InboundLane) => boolean): void {
    const former = [...this.#replacedLanes.values()].map(({ lane }) => lane);
    const lanes = [...this.#lanes.values(), ...former];
    for (const lane of lanes) if (isUnwanted(lane)) lane.end();
  }

  /**
   * A lane of another process with the same identity. The control lane is preferred, because there
   * the answer to a PING does not wait behind bulk data.
   */
  #conflictingLane({ nodeId, startId }: Handshake): InboundLane | undefined {
    return [Lane.control, Lane.bulk, Lane.snapshot]
      .map((lane) => this.#lanes.get(keyOf({ lane, nodeId })))
      .find((lane) => lane !== undefined && lane.handshake.startId !== startId);
  }

  /**
   * A process that is gone does not answer, and the new one takes its place. If it answers, two
   * processes have the same identity and could vote twice, so the new one is refused.
   */
  #challenge(rival: InboundLane, onResult: (isAlive: boolean) => void): void {
    const present = this.#challenges.get(rival);
    // A session allows only a few PINGs at a time and fails the others, so all waiting callers
    // share one PING.
    if (present !== undefined) {
      present.callbacks.push(onResult);
      return;
    }
    const timer = setDeadline(this.#clock, challengeMsMax, () => this.#settle(rival, false));
    this.#challenges.set(rival, { callbacks: [onResult], timer });
    // A failed PING means nothing: the lane closes, or the time runs out.
    (rival.pings ?? rival.link).ping((error) => {
      if (error === null) this.#settle(rival, true);
    });
  }

  #settle(rival: InboundLane, isAlive: boolean): void {
    const challenge = this.#challenges.get(rival);
    if (challenge === undefined) return;
    this.#challenges.delete(rival);
    challenge.timer.cancel();
    for (const onResult of challenge.callbacks) onResult(isAlive);
  }
}

interface FormerLane {
  readonly lane: InboundLane;
  /** Closes the lane, even if data is still in flight. */
  readonly deadline: Timer;
}

interface Challenge {
  readonly callbacks: ((isAlive: boolean) => void)[];
  readonly timer: Timer;
}

function keyOf({ lane, nodeId }: Pick<Handshake, 'lane' | 'nodeId'>): string {
  return `${lane} ${nodeId}`;
}
