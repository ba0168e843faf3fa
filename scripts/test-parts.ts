// The parts of `npm run test:all`: which tests each has, and which parts every run of CI has. The
// others run nightly.

import process from 'node:process';
import { hasSlowTests, isSlowFile, slowMark, testFiles, testProcesses } from './test-processes.mjs';
import { prepareRunner } from './test-runner.mjs';

/** A program and its arguments. */
type Command = readonly [string, ...string[]];

export interface Part {
  readonly name: string;
  /** The files whose slow tests it runs on the project's own Node.js. */
  readonly files?: readonly string[];
  command(): Command;
}

/** The oldest Node.js that the package admits. */
const oldestNode = '26.0.0';

/**
 * The slow files of the gate, by the starts of their paths; the others run nightly. The gate has a
 * fixed time, so whoever adds to it makes room.
 */
export const gatePaths: readonly string[] = [
  // Mostly in virtual time.
  'src/',
  'test/backup/cluster/',
  'test/client/faults/',
  'test/node/distance/costs.',
  'test/node/distance/failover.',
  'test/node/distance/priorities.',
  'test/node/leadership/',
  'test/node/lifecycle/',
  'test/node/membership/',
  'test/node/overload/rule.',
  'test/node/partitions/parallel-moves.',
  'test/node/recovery/',
  'test/node/snapshots/',
  'test/raft/search/',
  'test/simulation/degraded.',
  'test/simulation/quick.',
  'test/workflows/faults.',
  'test/workflows/fencing.',
  // Real processes, with kills.
  'test/backup/three-processes.',
  'test/examples/wallet.',
  'test/server/demo.',
  'test/server/joining.',
  'test/server/processes.',
  'test/server/recover.',
  'test/wal/',
  'test/worker-thread/cluster.',
  // A page in a browser.
  'test/examples/live-seats.',
];

/** These run the compiler, which would take the processors from a cluster in real time. */
export const compilerPaths: readonly string[] = [
  'test/docs/examples.',
  'test/docs/site.',
  'test/docs/wallet.',
  'test/http/services/clusters.',
  'test/package/',
];

/**
 * The tests of services, SQLite, workflows, logs and the command line, which rely most on what
 * Node.js does.
 */
export const runtimeFiles: readonly RegExp[] = [
  /^src\/(?:cli|services|sqlite|wal|workflows)\//,
  /^test\/(?:cli|services|sqlite|workflows)\//,
  /^test\/http\/services\/sql/,
  /^test\/(?:backup\/cluster|recipes)\/.*(?:services|versions)\./,
  /^test\/.*\/(?:killed-writers|mistakes|user-paths)\./,
];

const filesByPart = Map.groupBy(testFiles(), (file): string | undefined => {
  if (!isSlowFile(file) && !hasSlowTests(file)) return undefined;
  if (compilerPaths.some((start) => file.startsWith(start))) return 'compiler';
  if (!isSlowFile(file)) return 'slow-tests';
  return gatePaths.some((start) => file.startsWith(start)) ? 'slow-files' : 'nightly-files';
});

export const gateParts: readonly Part[] = [
  tests('slow-tests', `--test-name-pattern=${slowMark.source}`),
  tests('slow-files'),
  program('upgrade', 'scripts/upgrades.ts', '--engine', 'segment'),
  program('installation', 'scripts/package-matrix.ts', 'readme'),
];

export const nightlyParts: readonly Part[] = [
  tests('nightly-files'),
  tests('compiler', '--test-concurrency=1'),
  onOldestNode('oldest-node'),
  program('search', 'test/raft/search/main.ts', '3'),
  program('compare-releases', 'test/compatibility/comparison/main.ts'),
  program('accidents', 'scripts/accidents.ts'),
  program('tabs', 'test/client/tabs/main.ts'),
  program('next-app', 'test/frameworks/next-app.ts'),
  program(
    'package',
    'scripts/package-matrix.ts',
    ...[oldestNode, 'guides', 'pnpm', 'start', 'example'],
  ),
];

function program(name: string, ...parameters: readonly string[]): Part {
  return { name, command: () => [process.execPath, ...parameters] };
}

function tests(name: string, ...options: readonly string[]): Part {
  const files = filesByPart.get(name) ?? [];
  return {
    name,
    files,
    command() {
      const runner = [...prepareRunner(), ...options];
      return [process.execPath, ...runner, ...testProcesses(files, name)];
    },
  };
}

function onOldestNode(name: string): Part {
  return {
    name,
    command() {
      const files = testFiles().filter((file) => runtimeFiles.some((each) => each.test(file)));
      const node = 'node_modules/node-oldest/bin/node';
      return [node, ...prepareRunner(), ...testProcesses(files, name)];
    },
  };
}
