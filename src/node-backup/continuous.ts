// Runs each node's part of a continuous backup. One node, the leader of partition 0, runs the
// "shipper", whose code is loaded only with the option `backup`. The shipper takes cuts (recovery
// points: a committed index for each partition), and uploads them with the snapshots and log
// entries that they need. It writes them as numbered records to the destination, a directory or
// bucket.
//
// Once a second, every node polls the shipper, for three purposes:
// - It learns how far each log is uploaded, and does not compact what the backup still lacks
//   (`log-retention.ts`).
// - It copies the backup's metadata (`localState`), with the cuts that are not uploaded yet, so
//   that it could take over as the shipper (`progress-exchange.ts`).
// - It reports the backup's age: the time since the backup last had every write. It believes the
//   shipper only while its own check of the destination (`watch`) finds the last record there
//   (`destination-check.ts`).

import type { Head } from '../backup/chain.ts';
import { flag, list, nothing, optional, record, text, whole } from '../base/codec.ts';
import { periodText } from '../base/durations.ts';
import { isKommanderError } from '../base/errors.ts';
import { messageOf } from '../base/thrown.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import type { Api, BackupFacts } from '../node/api/index.ts';
import { leadsSystem, roundTripLimits } from '../node/control/index.ts';
import { callPeer, type Topic } from '../node/peers/index.ts';
import { callLeader, ledPartition, partitionOf } from '../node/replica/index.ts';
import type { BackupStatus } from '../node/shared/index.ts';
import { limitsOf, messageText, nowMs } from '../node/shared/index.ts';
import type { BackupOptions } from '../ports/backup-store.ts';
import type { Clock } from '../ports/clock.ts';
import type { NodeId } from '../ports/transport.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import { checkDestinationIfDue, shipperTrustedUntilMs } from './destination-check.ts';
import { loadEnds } from './known-ends.ts';
import { retainAllLogs, reviewLogRetention } from './log-retention.ts';
import {
  decodeSurvey,
  longestKeepMs,
  memberKeeps,
  noteDivergences,
  noteUnknownKeeps,
} from './member-survey.ts';
import { unstoredCuts } from './memory.ts';
import { decodeRemembered } from './memory-format.ts';
import { originOf } from './origin.ts';
import { fetchPeerMemory } from './progress-exchange.ts';
import type { Continuous, LoadedBackup, Progress, ShippedLogs } from './state.ts';
import { backupsOf } from './state.ts';
import { noteStoppedEnds } from './stopped-logs.ts';

const askIntervalMs = 1_000;
const askLossIntervalMs = 5_000;
/** A member whose `keep` is unknown is reported after this time: not in every upgrade. */
const unknownKeepMsMax = 600_000;

/** Checks the option, and loads the code. @throws INVALID_OPTION */
export async function loadBackup(backup: BackupOptions, clock: Clock): Promise<LoadedBackup> {
  const code = await import('../backup/loaded.ts');
  return { settings: await code.backupSettings(backup, clock), code };
}

/**
 * Called before the node applies its log, because applying a checkpoint would compact entries that
 * the backup still needs.
 * @throws WAL_CORRUPT
 */
export function beginContinuous(
  api: Api,
  loaded: LoadedBackup,
  meta: ReadonlyMap<string, Uint8Array>,
): Continuous {
  const persistedState = decodeRemembered(meta);
  const continuous: Continuous = {
    ...loaded,
    shipper: undefined,
    localState: { ...persistedState, cuts: unstoredCuts(persistedState) },
    persistedState,
    survey: decodeSurvey(meta),
    unknownKeepsSinceMs: new Map(),
    divergedIds: new Set(),
    watch: {
      closeController: new AbortController(),
      dueMs: 0,
      agreedMs: undefined,
      seenMark: undefined,
      failure: undefined,
      isRefused: false,
    },
    destinationMismatches: new Map(),
    startMs: nowMs(api),
    progress: undefined,
    logs: undefined,
    currentMs: -Infinity,
    newestCutMs: undefined,
    failure: undefined,
    loss: undefined,
    askLossAtMs: 0,
    askAtMs: 0,
    logHolds: new Map(),
    heldBytes: 0,
  };
  backupsOf(api).continuousBackup = continuous;
  loadEnds(api, meta);
  retainAllLogs(api);
  const { keepAmbiguity } = loaded.settings;
  if (keepAmbiguity !== undefined) {
    const reason = `${keepAmbiguity}; nothing is deleted until it has a clear unit, as in 180d or 6min`;
    api.observe({ level: 'warn', name: 'backup-keep-unclear', fields: { reason } });
  }
  return continuous;
}

/** Called at every tick. */
export function tickBackup(api: Api, continuous: Continuous): void {
  startOrStopShipper(api, continuous);
  if (api.node.state !== 'running' || nowMs(api) < continuous.askAtMs) return;
  continuous.askAtMs = nowMs(api) + askIntervalMs;
  reviewLogRetention(api, continuous);
  noteDivergences(api, continuous);
  noteUnknownKeeps(api, continuous);
  void pollProgress(api, continuous);
}

function startOrStopShipper(api: Api, continuous: Continuous): void {
  const isEnded = continuous.watch.closeController.signal.aborted;
  if (api.node.state === 'running' && !isEnded && leadsSystem(api.control)) {
    continuous.shipper ??= continuous.code.startShipper(
      originOf(api, continuous),
      continuous.settings,
    );
  } else stopShipper(continuous);
}

function stopShipper(continuous: Continuous): void {
  continuous.shipper?.stop();
  continuous.shipper = undefined;
}

/** Ends all calls of the store, because the node closes. */
export function endBackup(continuous: Continuous): void {
  stopShipper(continuous);
  continuous.watch.closeController.abort();
}

/** Ships what was acknowledged so far, if this node is the shipper. */
export function flushBackup(api: Api, continuous: Continuous): Promise<void> | undefined {
  startOrStopShipper(api, continuous);
  return continuous.shipper?.flush();
}

/** Never rejects. */
async function pollProgress(api: Api, continuous: Continuous): Promise<void> {
  const { control, replicas } = api;
  const askedMs = nowMs(api);
  const limits = roundTripLimits({ control, limits: limitsOf(api, {}) });
  const call = { topic: progressTopic, request: continuous.logs?.sequence ?? 0, limits };
  try {
    const progress = await callLeader(replicas, partitionOf(replicas, 0), call);
    const { logs = continuous.logs, ageMs = Infinity, newestCutMs, shipper } = progress;
    if ((logs?.sequence ?? 0) < call.request)
      api.observe({ level: 'warn', name: 'backup-went-back', fields: { shipper } });
    continuous.progress = progress;
    continuous.logs = logs;
    // If the backup is lost or damaged, what the shipper has reported earlier no longer holds.
    if (progress.isRefused && newestCutMs === undefined) {
      continuous.currentMs = -Infinity;
      continuous.newestCutMs = undefined;
    }
    continuous.currentMs = Math.max(continuous.currentMs, askedMs - ageMs);
    continuous.newestCutMs = newestCutMs ?? continuous.newestCutMs;
    continuous.failure = progress.failure;
    await syncWithShipper(api, continuous, shipper);
    if (askedMs < continuous.askLossAtMs) return;
    continuous.askLossAtMs = askedMs + askLossIntervalMs;
    const lossCall = { topic: lossTopic, request: undefined, limits };
    continuous.loss = await callPeer(api.peers, shipper, lossCall);
    if (continuous.shipper === undefined) await noteStoppedEnds(api);
  } catch (error) {
    continuous.progress = undefined;
    const isLocal = !isKommanderError(error);
    if (isLocal) api.observe({ level: 'error', name: 'peer-call-failed', fields: { error } });
    const what = isLocal
      ? 'this node failed to check its progress'
      : 'the leader of partition 0, which ships it, gave no answer';
    continuous.failure = `${what}: ${messageOf(error)}`;
  }
}

async function syncWithShipper(api: Api, continuous: Continuous, peer: NodeId): Promise<void> {
  if (peer === api.settings.nodeId) return checkDestinationIfDue(api, continuous);
  // Fetches the shipper's backup metadata that is newer than this node's (`memory.ts`).
  const { summary, cuts } = continuous.localState;
  await fetchPeerMemory(api, continuous, {
    peer,
    after: cuts.at(-1)?.stamp ?? summary.storedStamp,
  });
  checkDestinationIfDue(api, continuous);
}

/**
 * Asks the shipper for its progress. The request is the number of the newest backup record that the
 * caller knows; `logs` is sent only if the shipper's differs. `logs.needless` gives, for each
 * partition, the index up to which the backup no longer needs the log.
 */
export const progressTopic: Topic<number, Progress, Api> = {
  name: 'backup-progress',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: record<Progress>({
    shipper: text,
    ageMs: optional(whole),
    newestCutMs: optional(whole),
    failure: optional(text),
    isRefused: flag,
    logs: optional(
      record<ShippedLogs>({
        sequence: whole,
        nextPartitionId: whole,
        needless: list(record({ partitionId: whole, index: whole }), partitionCountMax),
      }),
    ),
  }),
  answer(api, knownSequence) {
    const { nodeId } = api.settings;
    ledPartition(api.replicas, 0);
    const { continuousBackup } = backupsOf(api);
    const {
      head,
      currentMs,
      newestCutMs,
      failure,
      isRefused = false,
    } = (continuousBackup?.shipper && verifiedStatus(api, continuousBackup)) ?? {};
    const missingOptionText = `node ${nodeId} leads partition 0 and must ship it, but lacks the option backup`;
    // `head` is the backup's newest record. For each partition, `bases` has the full copy that the
    // backup starts from, and `tails` the end of the entries that were shipped after it.
    const indexes = new Map(head?.bases.map(({ partitionId, index }) => [partitionId, index]));
    // The last shipped entry stays in the log, so that the next shipper can compare it with its
    // own.
    for (const { partitionId, index } of head?.tails ?? []) indexes.set(partitionId, index - 1);
    const needless = [...indexes].map(([partitionId, index]) => ({ partitionId, index }));
    return {
      shipper: nodeId,
      ageMs: currentMs === undefined ? undefined : Math.ceil(nowMs(api) - currentMs),
      newestCutMs,
      failure: continuousBackup === undefined ? missingOptionText : failure && messageText(failure),
      isRefused,
      logs:
        head === undefined || head.sequence === knownSequence
          ? undefined
          : { sequence: head.sequence, nextPartitionId: head.nextPartitionId, needless },
    };
  },
};

/** Asks the shipper why some recovery points cannot be restored. */
export const lossTopic: Topic<void, string | undefined, Api> = {
  name: 'backup-loss',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: optional(text),
  answer(api) {
    const loss = backupsOf(api).continuousBackup?.shipper?.progress().loss;
    return loss && messageText(loss);
  },
};

/** The state of the backup, as far as this node can verify it. */
interface VerifiedStatus extends Pick<BackupStatus, 'newestCutMs' | 'failure' | 'isRefused'> {
  /** The newest record in the backup's store. Only the shipper has it. */
  readonly head: Head | undefined;
  /** When the backup last had everything, on the monotonic clock; undefined if that is unknown. */
  readonly currentMs: number | undefined;
}

/** What the shipper reports, as far as this node's own checks of the destination confirm it. */
function verifiedStatus(api: Api, continuous: Continuous): VerifiedStatus {
  const { watch, progress } = continuous;
  // On the shipper's node, the state is read directly, without waiting for the next answer.
  const localShipper = continuous.shipper?.progress();
  const head = localShipper?.head;
  const reported = localShipper ?? {
    failure: continuous.failure,
    isRefused: progress?.isRefused ?? false,
  };
  // `watch` is this node's check of the destination. Its result is shown unless the shipper reports
  // something at least as severe. `isRefused` means that only an administrator can fix the failure.
  const prefersLocalCheck = watch.isRefused ? !reported.isRefused : reported.failure === undefined;
  const { failure: endedFailure, isRefused } = prefersLocalCheck ? watch : reported;
  const failure =
    endedFailure ?? continuous.code.silenceOf(continuous.settings, nowMs(api))?.message;
  // The time up to which this node believes the shipper. It is infinite while the checks succeed,
  // and otherwise that of the last good check, so that the age grows from then on.
  const untilMs = localShipper?.isDamaged ? undefined : shipperTrustedUntilMs(api, watch);
  if (untilMs === undefined)
    return { head, currentMs: undefined, newestCutMs: undefined, failure, isRefused };
  const reportedMs = Math.max(continuous.currentMs, localShipper?.currentMs ?? -Infinity);
  const currentMs = reportedMs === -Infinity ? undefined : Math.min(untilMs, reportedMs);
  const newestCutMs = head?.spans.at(-1)?.throughMs ?? continuous.newestCutMs;
  return { head, currentMs, newestCutMs, failure, isRefused };
}

export function backupStatus(api: Api, continuous: Continuous): BackupStatus {
  const { currentMs, newestCutMs, failure, isRefused } = verifiedStatus(api, continuous);
  const ageMs =
    currentMs === undefined ? unknownAgeMs(api, continuous, failure) : nowMs(api) - currentMs;
  const { loss } = continuous.shipper?.progress() ?? continuous;
  return {
    to: continuous.settings.title,
    keep: keepText(api, continuous),
    shipper: continuous.shipper === undefined ? continuous.progress?.shipper : api.settings.nodeId,
    newestCutMs,
    ageMs: Math.round(ageMs),
    heldBytes: continuous.heldBytes,
    failure,
    isRefused,
    ...(loss !== undefined && { loss }),
  };
}

function keepText(api: Api, continuous: Continuous): string {
  const { keepAmbiguity, keepMs } = continuous.settings;
  if (keepAmbiguity !== undefined) return `everything, because ${keepAmbiguity}`;
  const longestMs = longestKeepMs(api, continuous);
  if (longestMs < Infinity) return periodText(longestMs);
  return `everything until the period of every member is clear; this node has ${periodText(keepMs)}`;
}

/**
 * The age when no recovery point is known to be current. During an outage, a restart of all nodes
 * must not make it small again, so it then counts from the first cut that waits to be stored.
 */
function unknownAgeMs(api: Api, continuous: Continuous, failure: string | undefined): number {
  const { startMs, localState, progress } = continuous;
  const [oldestUnstoredCut] = localState.cuts;
  // Until the shipper has answered, this node may remember cuts that were stored long ago.
  const isWaiting =
    oldestUnstoredCut !== undefined && failure !== undefined && progress !== undefined;
  const waitedMs = isWaiting
    ? api.settings.clock.wallMs() - timestampWallMs(oldestUnstoredCut.timestamp)
    : 0;
  return Math.max(nowMs(api) - startMs, waitedMs);
}

export function backupFacts(api: Api, continuous: Continuous): BackupFacts {
  const status = backupStatus(api, continuous);
  const differences = new Map<NodeId, string>();
  for (const [nodeId, { reason, reportedMs }] of continuous.destinationMismatches)
    if (nowMs(api) - reportedMs < 5 * askIntervalMs) differences.set(nodeId, reason);
  const { intervalMs, keepAmbiguity } = continuous.settings;
  const keeps = memberKeeps(api, continuous);
  const unknownSinceMs = Math.min(...continuous.unknownKeepsSinceMs.values());
  const isSurveyOverdue = nowMs(api) - unknownSinceMs >= unknownKeepMsMax;
  const isVolumeHung = continuous.code.isVolumeHung(continuous.settings, nowMs(api));
  return {
    ...status,
    intervalMs,
    keeps,
    keepAmbiguity,
    isSurveyOverdue,
    isVolumeHung,
    differences,
  };
}
