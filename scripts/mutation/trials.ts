// The process that loads the instrumented sources and the tests once, and then runs one test at a
// time, with one mutant or with none.

import { enableCompileCache, registerHooks } from 'node:module';
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { collected, collectFile } from './repeatable-tests.ts';

/** The first message to the process, which answers with a `Listing`. */
export interface Setup {
  readonly sources: Readonly<Record<string, string>>;
  readonly testFiles: readonly string[];
}

export interface TestName {
  /** Its place among all tests. */
  readonly at: number;
  readonly name: string;
}

export interface Listing {
  readonly tests: readonly TestName[];
  /** The mutants that were reached while the modules loaded. */
  readonly loadedIds: readonly string[];
}

/** Every later message, which is answered with an `Outcome`. */
export interface Trial {
  readonly test: TestName;
  readonly mutant?: { readonly id: string; readonly hitsMax: number };
}

export interface Outcome {
  readonly failure: string | undefined;
  /** How often each mutant was reached. Only a trial without a mutant has them. */
  readonly hits: Readonly<Record<string, number>>;
  readonly durationMs: number;
  readonly cpuMs: number;
}

/** What the instrumented code reads and writes. It throws once `hitCount` exceeds `hitLimit`. */
const switches = {
  activeMutant: '',
  hitCount: 0,
  hitLimit: 0,
  mutantCoverage: { static: {} as Record<string, number> },
};
Object.assign(globalThis, { __stryker__: switches });

let failTrial: (error: unknown) => void = () => {};

enableCompileCache();
process.once('message', (setup: Setup) => void serve(setup));

async function serve({ sources, testFiles }: Setup): Promise<void> {
  const standIn = new URL('repeatable-tests.ts', import.meta.url).href;
  registerHooks({
    resolve: (specifier, context, next) =>
      next(specifier === 'node:test' ? standIn : specifier, context),
    load(url, context, next) {
      const source = sources[url];
      return source ? { format: 'module', source, shortCircuit: true } : next(url, context);
    },
  });
  for (const file of testFiles) await collectFile(() => import(pathToFileURL(file).href));
  process.on('uncaughtException', (error) => failTrial(error));
  process.on('beforeExit', () => failTrial(new Error('it waits for something that cannot come')));
  process.on('message', (trial: Trial) => void run(trial).then((it) => process.send?.(it)));
  const tests = collected.map(({ name }, at) => ({ at, name }));
  process.send?.({ tests, loadedIds: Object.keys(switches.mutantCoverage.static) });
}

async function run({ test, mutant }: Trial): Promise<Outcome> {
  const hits = {};
  switches.mutantCoverage.static = hits;
  Object.assign(switches, { activeMutant: mutant?.id, hitCount: 0, hitLimit: mutant?.hitsMax });
  const [startMs, startUsage] = [performance.now(), process.threadCpuUsage()];
  // Without the channel, a test that waits in vain empties the event loop.
  process.channel?.unref();
  const failure = await new Promise((resolve, reject) => {
    failTrial = reject;
    runToEnd(test).then(resolve, reject);
  }).then(
    () => undefined,
    (error: unknown) => String(error).split('\n')[0],
  );
  process.channel?.ref();
  switches.activeMutant = '';
  const { user, system } = process.threadCpuUsage(startUsage);
  const times = { durationMs: performance.now() - startMs, cpuMs: (user + system) / 1_000 };
  return { failure, hits: mutant ? {} : hits, ...times };
}

async function runToEnd({ at }: TestName): Promise<void> {
  try {
    await collected[at]?.run();
  } finally {
    // A rejection that nobody handles is reported a turn later, and must not fail the next trial.
    await setImmediate();
  }
}
