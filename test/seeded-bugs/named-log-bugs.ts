// The seeded bugs in logs without a state machine, which the model of named logs finds.

import type { SeededBug } from './bug.ts';

export const namedLogBugs: readonly SeededBug[] = [
  {
    id: 'name-created-twice',
    says: 'The command that creates a log does not look whether its name exists.',
    profile: 'calm',
    model: 'named-logs',
    seed: 1,
    places: [{ function: 'existingLog', change: { returns: 'undefined' } }],
  },
  {
    id: 'limits-not-confirmed',
    says: 'A replica drops entries by its own map, which may lack a higher limit.',
    profile: 'calm',
    model: 'named-logs',
    seed: 9,
    places: [{ function: 'tryConfirmLimits', change: { returns: 'true' } }],
  },
  {
    id: 'log-cut-a-mark-too-late',
    says: 'A named log is cut at the first mark that has not passed a limit.',
    profile: 'calm',
    model: 'named-logs',
    seed: 1,
    places: [
      {
        function: 'passedIndex',
        change: {
          returns:
            '(marks.list.find((mark) => marks.bytes - mark.bytes < bytes && !(timeMs - timestampWallMs(mark.timestamp) > ms)) ?? marks.list.at(-1)).index',
        },
      },
    ],
  },
  {
    id: 'age-by-unconfirmed-clock',
    says: 'Entries age by a clock with which no peer has agreed.',
    profile: 'pauses',
    model: 'named-logs',
    seed: 1,
    places: [{ function: 'trustedTimeMs', change: { returns: 'time.clock.wallMs()' } }],
  },
  {
    id: 'named-log-never-cut',
    says: 'A named log keeps everything, whatever its limits.',
    profile: 'calm',
    model: 'named-logs',
    seed: 4,
    places: [{ function: 'compactNamedLog', change: { returns: 'undefined' } }],
  },
  {
    id: 'marks-lost-at-start',
    says: 'A replica that starts counts no entry below its base.',
    profile: 'membership',
    model: 'named-logs',
    seed: 3,
    places: [{ function: 'openNamedLog', change: { only: 'right', of: '??' } }],
  },
  {
    id: 'new-member-begins-at-base',
    says: 'A new member gets the base of a log without a machine, and not its start.',
    profile: 'fleet',
    model: 'named-logs',
    seed: 1,
    places: [{ function: 'logStartSnapshot', change: { returns: 'partition.snapshots.latest' } }],
  },
  {
    id: 'log-start-with-present-members',
    says: 'The snapshot at the start of a log has the present members.',
    profile: 'fleet',
    model: 'named-logs',
    seed: 1,
    places: [{ function: 'membersAt', change: { returns: 'raft.confState' } }],
  },
  {
    id: 'feed-skips-dropped-entries',
    says: 'A feed that has fallen behind the limits goes on at the start of the log.',
    profile: 'calm',
    model: 'named-logs',
    seed: 5,
    places: [
      { function: 'entriesOf', beside: 'feedOf', change: { only: 'left', of: '&&', at: 2 } },
    ],
  },
];
