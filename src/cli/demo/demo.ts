// `kommander demo`: a cluster of processes under load, whose leaders are killed or members changed
// on request, and at the end the proof that nothing acknowledged was lost. This file has the order
// of events; the parts are in the files next to it.

import { randomInt } from 'node:crypto';
import type { WriteStream } from 'node:tty';
import { type Random, seededRandom } from '../../base/random.ts';
import { messageOf } from '../../base/thrown.ts';
import { createClient } from '../../client/with-recipes.ts';
import { onEndSignals } from '../../server/serve/signals.ts';
import { systemClock } from '../../time/system-clock.ts';
import { pause, waitUntil } from '../remote/waiting.ts';
import { Cluster, mustBecomeHealthy } from './cluster.ts';
import { fill } from './fill-data.ts';
import { findFreePorts, type NodePorts } from './free-ports.ts';
import { growAndShrink, growingIds } from './growth.ts';
import { type Load, startLoad } from './load.ts';
import { loopbackMulticast } from './multicast-check.ts';
import type { NodeProcess } from './node-process.ts';
import { type NodeSecurity, openNodeSecurity } from './node-security.ts';
import type { DemoOptions } from './options.ts';
import {
  explanation,
  invitation,
  type LiveFigures,
  progressLine,
  summaryOf,
  summaryText,
  tableLines,
} from './report.ts';
import { makeRunDirectory } from './run-directory.ts';
import { type Pauses, splitAndSpread } from './split-scenario.ts';
import { verify } from './verify.ts';

const usualIds = ['a', 'b', 'c'] as const;
/**
 * Half of the default: on one host there is no network to wait for, and a killed leader is
 * missed sooner.
 */
const electionTicks = 10;
const healthyMsMax = 60_000;
/** Milliseconds that a killed node stays down. */
const downtimeMs = 1_000;
const tableMs = 500;
const progressMs = 2_000;

/** What the parts of a run share. */
interface DemoContext {
  readonly options: DemoOptions;
  readonly cluster: Cluster;
  readonly security: NodeSecurity;
  readonly random: Random;
  readonly screen: Screen;
  /** Fires when the load has to end: time is up, Ctrl-C, or a node exited by itself. */
  readonly stopController: AbortController;
  readonly pauses: Pauses;
  lastEvent: string;
  /** Why the run has failed, whatever its figures are. */
  failure: string | undefined;
}

/** Where progress is shown. */
interface Screen {
  print(text: string): void;
  /** Prints a line that stays above the redrawn table. */
  readonly printAbove: (text: string) => void;
  /** Shows the latest figures: as a table that is redrawn, or as a line. */
  show(figures: LiveFigures): void;
  readonly everyMs: number;
}

/**
 * Runs the demo.
 *
 * @param note receives all text except the summary, if `json` is set
 * @returns the exit code: 0 when nothing was lost and every node stayed up
 * @throws KommanderError the cluster did not come up
 */
export async function runDemo(
  options: DemoOptions,
  entryFile: string,
  note: (text: string) => void = linesTo(process.stderr),
): Promise<number> {
  const screen = options.json ? lineScreen(note) : textScreen();
  const directory = makeRunDirectory(options.data, systemClock.wallMs());
  const nodeIds: readonly string[] = options.grow || options.split ? growingIds : usualIds;
  const ports = await findFreePorts(nodeIds.length);
  const discovery = options.discovery === 'multicast' ? await loopbackMulticast() : 'static';
  const security = await openNodeSecurity(options, { directory, nodeIds });
  const cluster = new Cluster(
    nodeIds.flatMap((nodeId, at) => {
      const { wal, transport } = options;
      const flags = [
        ...bootstrapFlags(options, ports, at),
        ...['--discovery', discovery, '--transport', transport],
        ...(security.flags.get(nodeId) ?? []),
      ];
      const nodePorts = ports[at];
      if (nodePorts === undefined) return [];
      const where = { nodeId, ports: nodePorts, entryFile, directory };
      return [{ ...where, wal, flags, onUnexpectedExit: nodeEnded }];
    }),
  );
  const seed = randomInt(2 ** 32);
  const stopController = new AbortController();
  const run: DemoContext = {
    options,
    cluster,
    security,
    random: seededRandom(seed),
    screen,
    stopController,
    pauses: { split: [], merge: [], transfer: [], idle: [] },
    lastEvent: '',
    failure: undefined,
  };

  function nodeEnded(node: NodeProcess, reason: string): void {
    run.failure = `node ${node.nodeId} ended by itself (${reason}); the end of ${node.logFile}:\n${node.logTail()}`;
    stopController.abort();
  }

  using _ = stopOnSignals(run);
  screen.print(
    `Starting ${options.grow ? 'one node' : 'three nodes'}; data and logs are in ${directory}`,
  );
  try {
    await cluster.start(options.grow ? 1 : usualIds.length);
    await mustBecomeHealthy(cluster, healthyMsMax, stopController.signal);
    return await runLoad(run, directory);
  } catch (error) {
    if (stopController.signal.aborted && run.failure === undefined) return 1;
    throw error;
  } finally {
    await cluster.stop();
  }
}

/** How the node at position `at` forms or joins the cluster, as flags of `serve`. */
function bootstrapFlags(options: DemoOptions, ports: readonly NodePorts[], at: number): string[] {
  const endpoints = ports.map(({ raft }) => `127.0.0.1:${raft}`);
  const isStatic = options.discovery === 'static';
  const partitions = ['--partitions', `${options.partitions}`];
  // `--grow` and `--split` keep the default election timeout: a shorter one would hide part of a
  // pause.
  if (options.grow && at === 0) return ['--bootstrap-expect', '1', ...partitions];
  if (options.grow || at >= usualIds.length)
    return isStatic ? ['--join', endpoints.slice(0, at).join()] : ['--join'];
  const members = usualIds.map((id, each) => (isStatic ? `${id}=${endpoints[each]}` : id));
  if (options.split)
    return ['--members', members.join(), '--partitions', '1', '--replication-factor', '3'];
  return ['--members', members.join(), ...partitions, '--election-ticks', `${electionTicks}`];
}

async function runLoad(run: DemoContext, directory: string): Promise<number> {
  const { options, cluster, random, screen, stopController } = run;
  const [first, second] = cluster.nodes;
  const isEndless = options.seconds === undefined && !options.grow && !options.split;
  screen.print(`\n${explanation(options)}\n`);
  if (isEndless && first !== undefined && second !== undefined)
    screen.print(`${invitation(first.url, second.url)}\n`);
  const client = createClient({ urls: cluster.nodes.map(({ url }) => url) });
  const { clients: clientCount, partitions: partitionCount, seconds, thinkMs } = options;
  if (options.fillMib !== undefined) screen.print(`Writing ${options.fillMib} MiB …`);
  const fillLedgers = await fill(client, options.fillMib ?? 0, stopController.signal);
  const load = startLoad({ client, clientCount, partitionCount, thinkMs, random });
  const loadMs = seconds === undefined ? Number.POSITIVE_INFINITY : seconds * 1_000;
  const watching = watch(run, load);
  const disruptions = [killLeaders(run), rotateSecrets(run), changeCluster(run, load)].map(
    (disruption) =>
      disruption.catch((error: unknown) => {
        run.failure ??= messageOf(error);
        stopController.abort();
      }),
  );
  await waitUntil(() => false, { waitMs: loadMs, pollMs: 1_000, signal: stopController.signal });
  stopController.abort();
  const endedMs = performance.now() - load.startMs;
  await Promise.all([load.stop(), watching, ...disruptions]);

  screen.print('Reading everything back …');
  const isHealthy = await cluster.becomesHealthy(healthyMsMax);
  if (!isHealthy) run.failure ??= `the cluster was not healthy ${healthyMsMax} ms after the load`;
  const problems = await verify(cluster, [...load.keyHistories, ...fillLedgers]);
  const leaderChanges = cluster.leaders.changeCount;
  const summary = {
    ...summaryOf(load, { loadMs: endedMs, leaderChanges, lostAtEnd: problems.length }),
    ...(options.split && { pausesMs: run.pauses }),
  };
  // Only `--split` reports failed writes. In the other modes nodes may be stopped, so failures are
  // expected.
  const failures = options.split ? load.failures : [];
  const printProblem = options.json
    ? (text: string) => run.screen.print(text)
    : linesTo(process.stderr);
  for (const problem of [...failures, ...load.problems, ...problems.slice(0, 20)]) {
    printProblem(problem);
  }
  if (run.failure !== undefined) printProblem(run.failure);
  const text = options.json
    ? JSON.stringify(summary)
    : `\n${summaryText(summary)}\n\nThe data of this run stays in ${directory} until the next run.`;
  process.stdout.write(`${text}\n`);
  return summary.lost === 0 && run.failure === undefined ? 0 : 1;
}

/**
 * Kills a leading node every `killLeaderEvery` seconds and restarts it; the next one only when the
 * cluster is healthy again.
 */
async function killLeaders(run: DemoContext): Promise<void> {
  const { options, cluster, random, stopController } = run;
  const { signal } = stopController;
  if (options.killLeaderEvery === undefined) return;
  const everyMs = options.killLeaderEvery * 1_000;
  let dueMs = performance.now() + everyMs;
  for (;;) {
    await pause(dueMs - performance.now(), signal);
    if (signal.aborted) return;
    const isHealthy = await cluster.becomesHealthy(healthyMsMax, signal);
    const victim = isHealthy ? cluster.leadingNode((bound) => random.below(bound)) : undefined;
    if (signal.aborted) return;
    dueMs = performance.now() + everyMs;
    if (victim === undefined) continue;
    const led = cluster.leaders.ledBy(victim.nodeId).join(', ');
    reportEvent(run, `killed ${victim.nodeId}, which led ${led}`);
    await cluster.kill(victim);
    await pause(downtimeMs, signal);
    await victim.start();
    reportEvent(run, `restarted ${victim.nodeId}`);
  }
}

/**
 * Changes the shared secret of the nodes every `rotateSecretEvery` seconds, or as soon as the
 * previous change is done if that takes longer.
 */
async function rotateSecrets(run: DemoContext): Promise<void> {
  const { options, security, stopController } = run;
  const { signal } = stopController;
  if (options.rotateSecretEvery === undefined) return;
  const everyMs = options.rotateSecretEvery * 1_000;
  for (let dueMs = performance.now() + everyMs; ; dueMs += everyMs) {
    await pause(dueMs - performance.now(), signal);
    if (signal.aborted) return;
    await security.rotateSecret((text) => reportEvent(run, text), signal);
  }
}

/** With `grow` or `split`: makes the changes, and ends the load after the last one. */
async function changeCluster(run: DemoContext, load: Load): Promise<void> {
  const { options, cluster, screen, stopController, pauses } = run;
  if (!options.grow && !options.split) return;
  const shared = { cluster, signal: stopController.signal, print: screen.printAbove };
  if (options.grow) await growAndShrink({ ...shared, availability: load.availability });
  else await splitAndSpread({ ...shared, load, pauses, partitionCount: options.partitions });
  stopController.abort();
}

/** Shows progress until the load ends. */
async function watch(run: DemoContext, load: Load): Promise<void> {
  const { options, cluster, screen, stopController } = run;
  const { partitions, wal, clients, transport, security = 'no security' } = options;
  const nodes = options.grow ? '1 → 5 → 3 nodes' : 'three nodes';
  const size = options.split ? `3 → 5 nodes · 1 → ${partitions}` : `${nodes} · ${partitions}`;
  const title = `${size} partitions · ${wal} · ${transport} · ${security} · ${clients} writers`;
  let lastMs = performance.now();
  let lastCount = 0;
  while (!stopController.signal.aborted) {
    await pause(screen.everyMs, stopController.signal);
    const nowMs = performance.now();
    const writesPerSecond =
      ((load.counts.acknowledgedCount - lastCount) * 1_000) / (nowMs - lastMs);
    const elapsedMs = nowMs - load.startMs;
    screen.show({ cluster, load, title, elapsedMs, writesPerSecond, lastEvent: run.lastEvent });
    load.recentLatency.reset();
    lastCount = load.counts.acknowledgedCount;
    lastMs = nowMs;
  }
}

function reportEvent(run: DemoContext, text: string): void {
  run.lastEvent = text;
  if (!process.stdout.isTTY || run.options.json) run.screen.print(text);
}

/**
 * The first signal ends the load, and so does a closed terminal or output; the summary follows. A
 * second signal ends everything at once. However this process ends, its nodes end too.
 */
function stopOnSignals(run: DemoContext): Disposable {
  const { cluster, stopController, screen } = run;
  const endSilently = (): void => stopController.abort();
  const signals = onEndSignals(systemClock, {
    end() {
      screen.print('\nStopping. Press Ctrl-C again to stop at once.');
      stopController.abort();
    },
    endNow: () => process.exit(1),
  });
  function killAll(): void {
    for (const node of cluster.nodes) node.killNow();
  }
  process.on('SIGHUP', endSilently);
  process.stdout.on('error', endSilently);
  process.on('exit', killAll);
  return {
    [Symbol.dispose]() {
      signals[Symbol.dispose]();
      process.off('SIGHUP', endSilently);
      process.stdout.off('error', endSilently);
      process.off('exit', killAll);
    },
  };
}

function linesTo(stream: NodeJS.WritableStream): (text: string) => void {
  return (text) => void stream.write(`${text}\n`);
}

function textScreen(): Screen {
  return process.stdout.isTTY ? tableScreen(process.stdout) : lineScreen(linesTo(process.stdout));
}

function lineScreen(print: (text: string) => void): Screen {
  return {
    everyMs: progressMs,
    print,
    printAbove: print,
    show: (figures) => print(progressLine(figures)),
  };
}

function tableScreen(stream: WriteStream): Screen {
  let drawn: readonly string[] = [];
  function draw(above: readonly string[], table: readonly string[]): void {
    const up = drawn.length === 0 ? '' : `\u001b[${drawn.length}A`;
    stream.write(`${up}${[...above, ...table].map((line) => `${line}\u001b[K\n`).join('')}`);
    drawn = table;
  }
  return {
    everyMs: tableMs,
    print(text) {
      drawn = [];
      stream.write(`${text}\n`);
    },
    printAbove: (text) => draw([text], drawn),
    show(figures) {
      const lines = tableLines(figures).map((line) => line.slice(0, stream.columns - 1));
      draw([], lines);
    },
  };
}
