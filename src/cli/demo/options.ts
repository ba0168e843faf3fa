// The options of `kommander demo`: one row each, as those of `serve`. They are checked before
// anything is started.

import { checkDirectory } from '../../net/index.ts';
import { walNames } from '../../server/options/serve-table.ts';
import {
  badOptions,
  checkOptions,
  flagOf,
  type OptionRow,
  type OptionsOf,
} from '../../server/options/table.ts';
import {
  booleanFlag,
  choice,
  directory,
  duration,
  integer,
  mebibytes,
} from '../../server/options/values.ts';

/** In the order of the help. */
export const demoOptionTable = {
  seconds: {
    value: duration('seconds', 1, 86_400),
    help: 'seconds of load',
    otherwise: 'until Ctrl-C',
  },
  killLeaderEvery: {
    value: duration('seconds', 1, 3_600),
    help: 'kill -9 a node that leads a partition at this interval, and restart it',
  },
  grow: {
    value: booleanFlag,
    help: 'grow from one node to five, shrink to three others, and end',
    byDefault: false,
  },
  split: {
    value: booleanFlag,
    help: 'split one partition on three nodes into --partitions on five, merge some, and end',
    byDefault: false,
  },
  fillMib: { value: mebibytes(1, 1_024), help: 'MiB of data to write before the load' },
  json: {
    value: booleanFlag,
    help: 'print only the summary, as one line of JSON',
    byDefault: false,
  },
  wal: {
    value: choice('ENGINE', walNames),
    help: 'engine of the log',
    note: 'memory uses no disk',
    byDefault: 'segment',
  },
  partitions: {
    value: integer('N', 1, 1_024),
    help: 'number of partitions',
    otherwise: '8, or 64 with --split',
  },
  /** Every run makes its own directory below this one. */
  data: { value: directory, help: 'where runs keep their data', byDefault: '.kommander' },
  clients: {
    value: integer('N', 1, 1_024),
    help: 'concurrent writers',
    otherwise: '512, or 64 with --grow or --split',
  },
  thinkMs: {
    value: duration('milliseconds', 1, 1_000),
    help: 'milliseconds that each writer waits between its writes',
    note: 'the measured gaps include them',
    otherwise: 'no wait',
  },
  discovery: {
    value: choice('HOW', ['static', 'multicast']),
    help: 'how the nodes find each other',
    note: 'multicast uses the loopback interface',
    byDefault: 'static',
  },
  transport: {
    value: choice('HOW', ['socket', 'grpc', 'rest']),
    help: 'how the nodes send to each other',
    byDefault: 'socket',
  },
  security: {
    value: choice('HOW', ['mtls', 'shared-secret']),
    help: 'how the nodes authenticate each other',
    otherwise: 'no authentication',
  },
  rotateSecretEvery: {
    value: duration('seconds', 1, 3_600),
    help: 'with --security shared-secret: change the secret at this interval while the nodes run',
  },
} as const satisfies Readonly<Record<string, OptionRow>>;

export type DemoOptions = OptionsOf<typeof demoOptionTable> &
  Readonly<Record<'partitions' | 'clients', number>>;

const help = 'kommander demo --help';

/** @throws INVALID_OPTION the message names every bad option, its value, and what is valid */
export function readDemoOptions(flags: Readonly<Record<string, unknown>>): DemoOptions {
  const given = Object.entries(flags).map(
    ([name, value]) => [name, { value, origin: flagOf(name) }] as const,
  );
  const options = checkOptions(demoOptionTable, new Map(given), help);
  for (const [mode, name, why] of [
    ['grow', 'seconds', 'the run ends when the cluster has grown and shrunk'],
    ['grow', 'killLeaderEvery', 'a cluster of one or two nodes cannot write while one is down'],
    ['split', 'seconds', 'the run ends when the partitions are split and balanced'],
    ['split', 'killLeaderEvery', 'elections would be measured as pauses of splits'],
    ['split', 'grow', 'each is a run of its own'],
  ] as const) {
    if (!options[mode] || !options[name]) continue;
    const problem = `${flagOf(name)} cannot be used with ${flagOf(mode)}: ${why}.`;
    throw badOptions([{ name, problem }], help);
  }
  if (options.split && options.partitions === 1) {
    const problem = '--partitions is the number at the end of --split: give 2 or more.';
    throw badOptions([{ name: 'partitions', problem }], help);
  }
  if (options.killLeaderEvery !== undefined && options.wal === 'memory') {
    const problem =
      '--kill-leader-every cannot be used with --wal memory: a killed node forgets everything that it\n' +
      'acknowledged, its votes too, so that losing data would be the expected result. Use a durable engine.';
    throw badOptions([{ name: 'killLeaderEvery', problem }], help);
  }
  if (options.rotateSecretEvery !== undefined && options.security !== 'shared-secret') {
    const problem =
      '--rotate-secret-every needs --security shared-secret: otherwise there is no secret to change.';
    throw badOptions([{ name: 'rotateSecretEvery', problem }], help);
  }
  checkDirectory(options.data, 'data');
  const clients = options.clients ?? (options.grow || options.split ? 64 : 512);
  return { ...options, clients, partitions: options.partitions ?? (options.split ? 64 : 8) };
}
