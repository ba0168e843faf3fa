// `kommander serve`: one node with services or a key-value store behind HTTP. It opens the node
// with the adapters that the options name. At the end it refuses new requests, answers pending
// ones, hands leadership over and closes everything.

import { write } from 'node:fs';
import { must } from '../../base/assert.ts';
import { ownGeneration } from '../../base/release.ts';
import { waitAtMost } from '../../base/wait-unless.ts';
import type { ServerStart } from '../../http/group.ts';
import { openBehindPort } from '../../http/port.ts';
import {
  type Endpoint,
  type KommanderNode,
  type MachineFactory,
  type NodeOptions,
  type Observer,
  openNode,
  type Wal,
} from '../../index.ts';
import { announceReady, inputEnd } from '../../supervisor/index.ts';
import { foregroundTimers, systemClock } from '../../time/system-clock.ts';
import { choiceEvent, chooseEngine, durableEngines, type EngineChoice } from '../../wal/durable.ts';
import { memoryWal } from '../../wal/memory.ts';
import { openServerApi, openServicesApi } from '../api.ts';
import { openKeyStore } from '../keys/opening.ts';
import { clusterOptionsOf } from '../options/cluster.ts';
import type { OptionSources, ServeOptions } from '../options/serve.ts';
import type { WalName } from '../options/serve-table.ts';
import { backupOf } from './backup.ts';
import { type Log, openLog } from './log.ts';
import { connectionShares, openFilesMax } from './open-files.ts';
import { reloader } from './reload.ts';
import { httpSecurityOf, openTransport, prepareCredentials, type ServerPorts } from './security.ts';
import {
  explainKeyStoreData,
  importMachines,
  startWorkflowWorker,
  warningsOf,
} from './services.ts';
import { onOtherSignals, waitForStop } from './signals.ts';
import { asEdited, fitDirectory } from './watch-mode.ts';

/** Milliseconds after which a graceful shutdown is abandoned. */
const closeMsMax = 20_000;
/** Milliseconds for an unfinished start to end when the server has to stop. */
const startMsMax = 2_000;
/** Milliseconds for the last lines of the log. */
const flushMsMax = 500;
const standardOutput = 1;
/** Options that are passed to `openNode` under the same name, with its defaults. */
const passedOnNames = [
  'voters',
  'removeAfterMs',
  'sessionMs',
  'keyRouting',
  'replicationFactor',
  'balance',
  'zone',
  'host',
  'labels',
  'quotaBytes',
  'memoryBytesMax',
  'memoryGuard',
  'compareReplicas',
  'acceptOutcomesUntil',
  'acceptCode',
] as const satisfies readonly (keyof ServeOptions & keyof NodeOptions)[];

export interface Server {
  readonly node: KommanderNode;
  /** Address of the HTTP API. */
  readonly http: Endpoint;
  readonly log: ServerLog;
  /** Resolves when the node was removed from its cluster. The server still has to be closed. */
  readonly removed: Promise<void>;
  /** Idempotent. */
  close(): Promise<void>;
}

interface Start extends ServerStart {
  /** Absent until the HTTP API listens. */
  ports?: ServerPorts;
}

/**
 * Opens a node and its HTTP API.
 *
 * @param start is kept up to date
 * @throws what `openNode` and `openServerApi` throw; nothing stays open then
 */
export async function openServer(
  options: ServeOptions,
  observer: Observer,
  start: Start = newStart(options),
): Promise<Server> {
  for (const { name, advice } of warningsOf(options))
    observer({ level: 'warn', name, fields: { advice } });
  const services = options.machines === undefined ? undefined : await servicesOf(options, observer);
  const shares = connectionShares(openFilesMax());
  const transport = openTransport(options, { inboundSessionsMax: shares.node });
  const apiOptions = {
    listen: options.http,
    observer,
    origins: options.httpOrigins,
    start,
    limits: { connectionsMax: shares.http, keepAliveTimeoutMs: options.httpKeepAliveMs },
    ...httpSecurityOf(options),
  };
  const servicesApi = services && (await openServicesApi(apiOptions, services.machines));
  const api = servicesApi ?? (await openServerApi(apiOptions));
  start.ports = { transport, api };
  const log = await openWal(options, observer).catch(async (error: unknown) => {
    await api.close();
    throw error;
  });
  const removal = Promise.withResolvers<void>();
  const nodeOptions = {
    ...nodeOptionsOf(options),
    wal: log.wal,
    transport,
    listeners: { removed: () => removal.resolve() },
    logger: observer,
  };
  const { splitBytes, splitWritesPerSecond, partitionsMin } = options;
  const { node, lifecycle } =
    servicesApi === undefined || services === undefined
      ? await openKeyStore({ api, start, options: nodeOptions }, options)
      : await openBehindPort({
          api: servicesApi,
          start,
          options: { ...nodeOptions, machines: services.machines },
          open: (given) =>
            openNode({ ...given, splitBytes, splitWritesPerSecond, partitionsMin }).catch(
              explainKeyStoreData,
            ),
          dependenciesFor: () => ({}),
        });
  services?.onOpen?.();
  const close = (): Promise<void> => node.close();
  const stopWork = await startWorkflowWorker(options, node, observer).catch(
    async (error: unknown) => {
      await close();
      throw error;
    },
  );
  if (stopWork !== undefined) lifecycle.attach({ beforeClose: stopWork });
  return { node, http: api.endpoint, log, removed: removal.promise, close };
}

/**
 * Imports the services of `serve FILE`; the option `machines` is that FILE. With `--watch`, a data
 * directory that no longer fits the edited code is moved aside.
 */
async function servicesOf(
  { machines: file = '', watch, wal, data }: ServeOptions,
  observer: Observer,
): Promise<{ readonly machines: Record<string, MachineFactory>; readonly onOpen?: () => void }> {
  const imported = await importMachines(file);
  const machines = watch ? asEdited(imported) : imported;
  if (!watch || wal === 'memory' || data === undefined) return { machines };
  const say = (advice: string): void =>
    observer({ level: 'warn', name: 'state-put-aside', fields: { advice } });
  return { machines, onOpen: fitDirectory(data, machines, say) };
}

export function newStart({ nodeId }: ServeOptions): Start {
  return { nodeId, waitReason: undefined, isRefused: false };
}

function nodeOptionsOf(options: ServeOptions): Omit<NodeOptions, 'wal' | 'transport'> {
  return {
    ...clusterOptionsOf(options),
    ...givenOptionsOf(options),
    backup: backupOf(options),
    nodeId: options.nodeId,
    listen: options.listen,
    advertise: options.advertise,
    tickMs: options.tickMs,
    electionTicks: options.electionTicks,
    checkpointBytes: options.checkpointBytes,
    sessionsMax: options.sessionsMax,
    holdGeneration: options.holdGeneration ?? ownGeneration,
    snapshotsFrom: options.snapshotsFrom,
    worker: options.workerThread ?? false,
    ...(options.wal === 'memory' ? {} : { data: directoryOf(options) }),
  };
}

function givenOptionsOf(options: ServeOptions): Partial<NodeOptions> {
  const given = passedOnNames.filter((name) => options[name] !== undefined);
  return Object.fromEntries(given.map((name) => [name, options[name]]));
}

/**
 * Runs a server until a signal asks for the end, until its node is removed, or with `watch` or
 * `stopWithParent` until the end of standard input. A second signal ends the process at once.
 * SIGHUP reads `sources` again. Other signals, and output streams without a reader, have no effect.
 *
 * @param isJson the form of the lines on standard output
 * @returns the exit code
 */
export async function runServe(
  options: ServeOptions,
  sources: OptionSources,
  isJson: boolean,
): Promise<number> {
  const log = openLog({ level: options.logLevel, fields: { node: options.nodeId } });
  const stopped = waitForStop(systemClock, (options.watch || options.stopWithParent) && inputEnd());
  const start = newStart(options);
  const reload = reloader(
    { sources, log, prepare: (next) => prepareCredentials(start.ports, next) },
    options,
  );
  onOtherSignals((signal) => {
    if (signal === 'SIGHUP') void reload();
    else log.observer({ level: 'info', name: 'signal-ignored', fields: { signal } });
  });
  process.on('uncaughtException', (error, origin) => exitAfterCrash(log, error, origin));
  try {
    const opening = openServer(options, log.observer, start);
    const isReady = await Promise.race([opening.then(() => true), stopped.then(() => false)]);
    if (isReady) announce({ ...options, isJson }, await opening);
    const reason = await (isReady
      ? Promise.race([stopped, removalOf(await opening, isJson)])
      : stopped);
    log.observer({ level: 'info', name: 'server-closing', fields: { reason } });
    const closed = opening.then((server) => server.close());
    // A start that waits for other nodes will not end by itself.
    const startMs = start.waitReason === undefined ? startMsMax : 0;
    const isOrderly = await waitAtMost(foregroundTimers, isReady ? closeMsMax : startMs, closed);
    log.observer({ level: 'info', name: 'server-closed', fields: { isOrderly } });
    // A process that was never ready has acknowledged nothing, so it is no failure if it stops
    // abruptly, for example during a long restore.
    return isOrderly || !isReady ? 0 : 1;
  } finally {
    await waitAtMost(foregroundTimers, flushMsMax, log.flush());
  }
}

/** Resolves with the reason to stop when the node was removed, and says so at every log level. */
async function removalOf({ node, removed }: Server, isJson: boolean): Promise<string> {
  await removed;
  write(standardOutput, eventLine('removed', { node: node.nodeId }, isJson), () => {});
  return 'the node was removed from its cluster';
}

/** After an uncaught error the state of the process is unknown: it logs the error and ends. */
function exitAfterCrash(log: Log, error: unknown, origin: string): void {
  log.observer({ level: 'error', name: 'server-crashed', fields: { error, origin } });
  log.flushNow();
  process.exit(1);
}

type AnnounceOptions = ServeOptions & { readonly isJson: boolean };

function announce(options: AnnounceOptions, server: Server): void {
  // The node runs whether or not the line can be written.
  write(standardOutput, readyText(options, server), () => {});
  announceReady();
}

/**
 * The line on standard output that says that this node accepts requests. Another line comes first
 * when the log store has an unusual engine.
 */
function readyText(options: AnnounceOptions, { node, http, log }: Server): string {
  const { nodeId, listen, data, httpSecurity, isJson } = options;
  const partitions = node.partitionIds().length - 1;
  const { name, engineChoice } = log;
  const scheme = httpSecurity === undefined ? 'http' : 'https';
  const where = name === 'memory' ? {} : { data };
  const why =
    engineChoice?.isNotable === true && !isJson
      ? `kommander log store: ${name}, because ${engineChoice.reason}\n`
      : '';
  const fields = { node: nodeId, http: `${scheme}://${http}`, raft: listen, partitions, wal: name };
  return why + eventLine('ready', { ...fields, ...where }, isJson);
}

function eventLine(event: string, fields: object, isJson: boolean): string {
  if (isJson) return `${JSON.stringify({ event, ...fields })}\n`;
  const pairs = Object.entries(fields).map(([name, value]) => `${name}=${value}`);
  return `kommander ${event} ${pairs.join(' ')}\n`;
}

/** A log store, not open yet. */
interface ServerLog {
  readonly name: WalName;
  readonly wal: Wal;
  /** Absent: the options name the engine. */
  readonly engineChoice?: EngineChoice;
}

/**
 * The log store that the options name, or the one that suits the directory.
 *
 * @throws what `chooseEngine` throws
 */
export async function openWal(options: ServeOptions, observer: Observer): Promise<ServerLog> {
  const { wal: name } = options;
  if (name === 'memory') return { name, wal: memoryWal() };
  const path = directoryOf(options);
  if (name !== undefined) return { name, wal: durableEngines[name].wal(path) };
  const engineChoice = await chooseEngine(path);
  observer(choiceEvent(path, engineChoice));
  return {
    name: engineChoice.engine,
    wal: durableEngines[engineChoice.engine].wal(path),
    engineChoice,
  };
}

function directoryOf({ data }: ServeOptions): string {
  return must(data, 'the options have a directory for a durable engine');
}
