// After the loss of a quorum, makes a new cluster from what the survivors (the nodes whose stores
// remain) have (docs/internals/storage.md#recovery). It chooses a surviving log for each range of
// keys, rewrites those logs for the new cluster, and reports what may be lost. Every new member
// gets the same logs. `directories.ts` does the work with files.

import { must } from '../../base/assert.ts';
import { utf8Bytes } from '../../base/bytes.ts';
import { encode } from '../../base/codec.ts';
import { genesisState, type SystemState } from '../../cluster/system-state.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { codeRecordCodec, noCodeRecord } from '../../node/shared/formats/code-record.ts';
import { checkAttempt, gapEndAfter } from '../../node/shared/formats/gaps.ts';
import {
  clusterIdOf,
  encodeGenesis,
  type Genesis,
  recoveryOrigin,
  restoredGenesis,
} from '../../node/shared/formats/genesis-record.ts';
import { encodeNumber, metaKeys } from '../../node/shared/formats/meta.ts';
import { recoveredStoreCodec } from '../../node/shared/formats/recovered-store.ts';
import { encodeSpaces } from '../../node/shared/formats/spaces.ts';
import { checkMembers } from '../../node/shared/options.ts';
import type { SnapshotStore } from '../../ports/snapshot-store.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { NodeId } from '../../ports/transport.ts';
import { drawNonce } from '../../time/seed.ts';
import { type Choice, choosePartitions } from './choice.ts';
import { type Contents, gapTableOf, logItems, writeSnapshots } from './contents.ts';
import { type Layout, layOut } from './layout.ts';
import { lossWarnings, withRecoverySteps } from './lost-message-delivery.ts';
import { lossesOf, type UnsettledMessage } from './messages.ts';
import {
  mayStoreHaveLostEntries,
  type Prospect,
  prospectOf,
  type Warning,
  warningsOf,
} from './prospects.ts';
import { withoutSuperseded } from './superseded.ts';
import { type OldStore, type Survivor, survivorsIn } from './survivors.ts';
import { timelinesOf } from './timelines.ts';

export interface Recovery {
  readonly oldClusterId: string;
  readonly survivors: readonly {
    readonly nodeId: NodeId;
    readonly path: string;
    readonly incarnation: number;
  }[];
  /** The other nodes of the newest membership. */
  readonly missing: readonly NodeId[];
  /**
   * What is kept of each partition, and whether writes may be lost. Ascending, with partition 0.
   */
  readonly partitions: readonly Prospect[];
  readonly warnings: readonly Warning[];
  /** The messages between services of which only the sending or only the receipt is kept. */
  readonly unsettledMessages: readonly UnsettledMessage[];
  /** Whether `unsettledMessages` is complete. If not, a warning says so. */
  readonly hasAllUnsettled: boolean;
  /** The logs that every new member gets. */
  logs(): AsyncIterable<StoreItem>;
  writeSnapshots(target: SnapshotStore): Promise<void>;
  /** @param contentHash the hash of `logs`: only members with the same logs form a cluster */
  clusterId(contentHash: string): string;
  /** The logs, and the metadata of this member. */
  items(member: Member): AsyncIterable<StoreItem>;
}

interface Member {
  readonly nodeId: NodeId;
  readonly contentHash: string;
}

/**
 * Reads the stores and chooses the log of each new partition. The stores must stay unchanged while
 * the result is used.
 *
 * @param stores at least one
 * @param attempt has the same meaning as in `restoreBackup`
 * @throws INVALID_OPTION   the members are not valid
 * @throws WRONG_CLUSTER    the stores belong to different clusters
 * @throws INVALID_ARGUMENT one has no cluster, or two belong to the same node
 */
export async function prepareRecovery(
  stores: readonly OldStore[],
  members: NonNullable<NodeOptions['members']>,
  attempt = 1,
): Promise<Recovery> {
  checkAttempt(attempt);
  const roster = genesisState(checkMembers(members), 1);
  const survivors = await survivorsIn(stores);
  const newCluster = { survivors, roster, attempt };
  const initialChoice = choosePartitions(survivors);
  // Leave out the uncommitted entries that a later leader is known to have replaced.
  const choice = await withoutSuperseded(initialChoice, contentsOf(newCluster, initialChoice));
  const { spaces, ...kept } = contentsOf(newCluster, choice);
  const { map } = kept.system;
  const partitions = choice.partitions.map((each) => prospectOf(survivors, choice.history, each));
  // A partition may have lost writes while another has kept their effects. Find the messages
  // between services of which only one side is kept, and append entries that hand the lost ones to
  // their receivers.
  const losses = await lossesOf(kept, await timelinesOf(kept, partitions));
  const contents = { ...kept, logs: await withRecoverySteps(kept, partitions, losses) };
  // The log indexes that the new cluster skips, because lost entries may have had them.
  const gaps = gapTableOf(contents);
  const bestInformed = survivors.reduce((a, b) => (b.roster.version > a.roster.version ? b : a));
  const oldClusterId = clusterIdOf(bestInformed.genesis);
  // The bootstrap record of the new cluster. Its origin names the cluster that it replaces.
  const genesisOf = ({ nodeId, contentHash }: Member): Genesis => {
    const origin = recoveryOrigin(bestInformed, contentHash);
    return restoredGenesis({ record: contents.system, nodeId, nonce: drawNonce(), origin, gaps });
  };
  const firstMember = must(roster.members[0], 'a cluster has a member');
  return {
    oldClusterId,
    survivors: survivors.map(({ nodeId, store: { path }, incarnation }) => ({
      nodeId,
      path,
      incarnation,
    })),
    missing: bestInformed.roster.members
      .map(({ nodeId }) => nodeId)
      .filter((nodeId) => !survivors.some((each) => each.nodeId === nodeId)),
    partitions,
    warnings: [...warningsOf(survivors, choice), ...lossWarnings(partitions, losses)],
    unsettledMessages: losses.unsettled,
    hasAllUnsettled: losses.isComplete,
    logs: () => logItems(contents),
    writeSnapshots: (target) => writeSnapshots(contents, target),
    clusterId: (contentHash) => clusterIdOf(genesisOf({ nodeId: firstMember.nodeId, contentHash })),
    async *items(member) {
      yield* logItems(contents);
      yield { kind: 'metadata', name: metaKeys.genesis, value: encodeGenesis(genesisOf(member)) };
      if (map.machines.length > 0)
        yield { kind: 'metadata', name: metaKeys.spaces, value: encodeSpaces(spaces) };
      for (const { partitionId, stage } of choice.partitions) {
        if (stage === undefined || !mayStoreHaveLostEntries(stage)) continue;
        const value = encode(recoveredStoreCodec, { status: 'unopened', index: 0 });
        yield { kind: 'metadata', name: metaKeys.recoveredStore + partitionId, value };
      }
      yield { kind: 'metadata', name: metaKeys.nodeId, value: utf8Bytes(member.nodeId) };
      yield { kind: 'metadata', name: metaKeys.clockFloor, value: encodeNumber(contents.clock) };
      const { codeId, fingerprints } = bestInformed.code;
      if (fingerprints.length > 0) {
        const value = encode(codeRecordCodec, { ...noCodeRecord, codeId, fingerprints });
        yield { kind: 'metadata', name: metaKeys.code, value };
      }
      const runtimes = [...new Set(survivors.flatMap(({ runtime }) => runtime ?? []))].join(
        ' and ',
      );
      if (runtimes !== '')
        yield { kind: 'metadata', name: metaKeys.fullRuntime, value: utf8Bytes(runtimes) };
    },
  };
}

/**
 * The logs and the map that result from a choice. The indexes are raised, so that the last copied
 * entry of each partition is at `gapEnd`, far beyond every index that the survivors have.
 */
function contentsOf(
  given: {
    readonly survivors: readonly Survivor[];
    readonly roster: SystemState;
    readonly attempt: number;
  },
  choice: Choice,
): Contents & Pick<Layout, 'spaces'> {
  const { survivors, roster, attempt } = given;
  const { map, logs, spaces } = layOut(choice);
  const clock = clockOf(survivors);
  const nonces = survivors.map(({ nonce }) => nonce);
  const seed = JSON.stringify([nonces, clock, roster.members, attempt]);
  const lastIndexes = survivors.flatMap(({ replicas }) =>
    [...replicas.values()].map(({ last }) => last.index),
  );
  const gapEnd = gapEndAfter([...lastIndexes, ...logs.map(({ lastIndex }) => lastIndex)], seed);
  return { logs, system: { ...roster, map }, clock, gapEnd, spaces };
}

/** A timestamp that is not below any that the survivors have stored. */
function clockOf(survivors: readonly Survivor[]): number {
  return survivors
    .flatMap(({ clockFloor, replicas }) => [
      clockFloor,
      ...[...replicas.values()].map(({ writtenAt = 0 }) => writtenAt),
    ])
    .reduce((a, b) => Math.max(a, b));
}
