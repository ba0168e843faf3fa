// Attaches backups to a node: the calls of peers that it answers for them, and its part of a
// continuous backup, which lives as long as the node.

import { waitAtMost } from '../base/wait-unless.ts';
import type { Api } from '../node/api/index.ts';
import { drainMsMax } from '../node/closing.ts';
import type { Layers } from '../node/layers.ts';
import { answerTopics, type Topic } from '../node/peers/index.ts';
import {
  backupFacts,
  backupStatus,
  beginContinuous,
  endBackup,
  flushBackup,
  lossTopic,
  progressTopic,
  tickBackup,
} from '../node-backup/continuous.ts';
import { retainLog } from '../node-backup/log-retention.ts';
import { noteRepair, surveyDigestTopic, surveyTopic } from '../node-backup/member-survey.ts';
import { silenceTopic } from '../node-backup/paused.ts';
import { positionsTopic } from '../node-backup/positions.ts';
import { memoryTopic } from '../node-backup/progress-exchange.ts';
import type { LoadedBackup } from '../node-backup/state.ts';
import { stoppedTopics } from '../node-backup/stopped-logs.ts';
import { withBackupNeeds } from '../node-backup/versions.ts';

const backupTopics: readonly Topic<unknown, unknown, Api>[] = [
  ...stoppedTopics,
  positionsTopic,
  progressTopic,
  lossTopic,
  surveyTopic,
  surveyDigestTopic,
  memoryTopic,
  silenceTopic,
];

/**
 * Must be called before the node applies its log.
 * @param loaded undefined without the option `backup`
 * @throws WAL_CORRUPT
 */
export function attachBackups(
  { api, peers, settings, lifecycle }: Layers,
  loaded: LoadedBackup | undefined,
  meta: ReadonlyMap<string, Uint8Array>,
): void {
  answerTopics(peers, api, backupTopics);
  if (loaded === undefined) return;
  const continuous = beginContinuous(api, loaded, meta);
  api.continuousBackup = {
    status: () => backupStatus(api, continuous),
    facts: () => backupFacts(api, continuous),
    withNeeds: (versions) => withBackupNeeds(continuous, versions),
    beforeCompaction: (partition) => retainLog(api, partition),
    beforeRepair: (partitionId) => noteRepair(api, continuous, partitionId),
  };
  const end = (): void => endBackup(continuous);
  lifecycle.attach({
    tick: () => tickBackup(api, continuous),
    beforeClose() {
      const flushing = flushBackup(api, continuous);
      if (flushing !== undefined)
        return waitAtMost(settings.clock, drainMsMax, flushing).finally(end);
      end();
      return undefined;
    },
  });
}
