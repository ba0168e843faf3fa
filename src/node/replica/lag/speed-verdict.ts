// Decides from one comparison of speeds whether a replica's state machine or disk is much slower
// than its peers'. The function is pure; `speeds.ts` asks the voters, and acts on the verdict.

import { isMajority } from '../../../raft/quorum.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import type { Lag } from '../state/lag.ts';
import type { Offer } from './lag-verdict.ts';

/** A replica is slow if it takes this many times as long as a peer, in two comparisons in a row. */
const slowFactor = 1.5;

/** Recent times, each 0 if it is unknown. */
export interface Speed {
  readonly commandNs: number;
  /** For storing a kilobyte. */
  readonly storeNs: number;
}

/** A replica whose voters have told their speeds. */
export interface ComparedReplica {
  readonly own: Speed;
  /** One for each voter. That of this replica is unknown. */
  readonly speeds: readonly { readonly id: ReplicaId; readonly speed: Speed }[];
  readonly isLeader: boolean;
  /** The leader, if the callers of this replica can turn to it. */
  readonly standIn: ReplicaId | undefined;
  /** Its state machine is what holds the writes up. */
  readonly isMachineLimiting: boolean;
  readonly isDiskSaturated: boolean;
}

/** The new values of the replica's `Lag`, and the offer that is due if it leads. */
export interface SpeedVerdict
  extends Readonly<Pick<Lag, 'isSlow' | 'wasSlower' | 'slowDiskCount'>> {
  readonly offer: Offer | undefined;
}

export function speedVerdict(
  lag: Readonly<Pick<Lag, 'wasSlower' | 'slowDiskCount'>>,
  { own, speeds, isLeader, standIn, isMachineLimiting, isDiskSaturated }: ComparedReplica,
): SpeedVerdict {
  const rivals = speeds.filter(({ id }) => isLeader || id === standIn);
  const isSlower =
    isMachineLimiting && rivals.some(({ speed }) => isFaster(speed.commandNs, own.commandNs));
  const candidates = speeds.flatMap(({ id, speed }) =>
    isFaster(speed.storeNs, own.storeNs) ? id : [],
  );
  const isDiskSlower = isDiskSaturated && isMajority(candidates.length, speeds);
  const slowDiskCount = isDiskSlower ? lag.slowDiskCount + 1 : 0;
  // An offer that is not taken holds up writes, so only every fourth comparison makes one.
  const attempt = (slowDiskCount - 2) / 4;
  const offer = Number.isInteger(attempt) ? { candidates, attempt } : undefined;
  return { isSlow: isSlower && lag.wasSlower, wasSlower: isSlower, slowDiskCount, offer };
}

function isFaster(ns: number, otherNs: number): boolean {
  return ns > 0 && slowFactor * ns < otherNs;
}
