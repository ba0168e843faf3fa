// The limits and defaults of a node that `kommander serve` offers as flags. They are rows of the
// node's table of options, and stand here because the command line needs them for its help, without
// loading the node.

import { type ChoiceRule, type IntegerRule, timerMsMax } from './option-table.ts';
import { oldestGeneration, oldestVersion, ownGeneration } from './release.ts';

/** The id of a node that was given none, by `openNode` and `kommander serve` alike. */
export const developmentId = 'local';

/** The highest number of nodes in a cluster. */
export const memberCountMax = 1_024;

/** What a node is in a partition. `none`: it has no replica. */
export const memberRoles = ['voter', 'learner', 'none'] as const;

export const keyRoutings = ['key', 'prefix'] as const;

type Choice<Value> = ChoiceRule<Value> & { readonly byDefault: Value };

type ServedRows = Record<
  | 'bootstrapExpect'
  | 'partitions'
  | 'replicationFactor'
  | 'tickMs'
  | 'electionTicks'
  | 'sessionMs'
  | 'sessionsMax'
  | 'holdGeneration'
  | 'checkpointBytes'
  | 'memoryBytesMax'
  | 'quotaBytes',
  IntegerRule & { readonly byDefault: number }
> & {
  voters: IntegerRule;
  removeAfterMs: IntegerRule;
  joinAs: Choice<(typeof memberRoles)[number]>;
  keyRouting: ChoiceRule<(typeof keyRoutings)[number]>;
  snapshotsFrom: Choice<'leader' | 'followers'>;
};

export const servedRows: Readonly<ServedRows> = {
  joinAs: { choices: memberRoles, byDefault: 'voter' },
  bootstrapExpect: { min: 0, max: memberCountMax, byDefault: 0 },
  voters: { min: 1, max: memberCountMax },
  removeAfterMs: { min: 0, max: timerMsMax },
  partitions: { min: 1, max: 65_535, byDefault: 1 },
  keyRouting: { choices: keyRoutings },
  replicationFactor: { min: 0, max: memberCountMax, byDefault: 0 },
  tickMs: { min: 5, max: 10_000, byDefault: 50 },
  electionTicks: {
    min: 3,
    max: 10_000,
    byDefault: 20,
    atLeast: { option: 'heartbeatTicks', times: 3 },
  },
  sessionMs: { min: 100, max: timerMsMax, byDefault: 300_000 },
  sessionsMax: { min: 1, max: 1_000_000, byDefault: 1_000_000 },
  holdGeneration: {
    min: oldestGeneration,
    max: ownGeneration,
    byDefault: ownGeneration,
    advice: `a downgrade is possible only to ${oldestVersion}, so give ${oldestGeneration} to keep that possible, or leave the option out`,
  },
  checkpointBytes: { min: 0, max: 1_099_511_627_776, byDefault: 67_108_864 },
  snapshotsFrom: { choices: ['leader', 'followers'], byDefault: 'leader' },
  memoryBytesMax: { min: 0, max: 1_099_511_627_776, byDefault: 0 },
  quotaBytes: { min: 0, max: 1_099_511_627_776, byDefault: 0 },
};

/** The limits of automatic splits and merges. */
export const resizeRows: Readonly<
  Record<'splitBytes' | 'splitWritesPerSecond' | 'partitionsMin', IntegerRule>
> = {
  splitBytes: { min: 65_536, max: 1_099_511_627_776 },
  splitWritesPerSecond: { min: 10, max: 10_000_000 },
  partitionsMin: { min: 1, max: servedRows.partitions.max },
};
