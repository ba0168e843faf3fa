// Node processes on loopback, and the questions to them. A process that ends before it was asked
// to, or an answer that does not come, fails the benchmark.

import { type ChildProcess, execFileSync, fork } from 'node:child_process';
import { globSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { must } from '../../src/base/assert.ts';
import type { Endpoint, NodeId } from '../../src/index.ts';
import { delayingLink } from './delaying-link.ts';
import { type SecurityKind, securityOf, type TransportKind } from './network-choice.ts';
import type { NodeRequests, ReplyMessage, RequestTable, WalEngine } from './node-requests.ts';

/** Milliseconds until an answer is overdue. */
const answerMsMax = 60_000;
const startAttemptsMax = 3;

const root = join(import.meta.dirname, '../..');
const sourceEntry = fileURLToPath(new URL('./cluster-node.ts', import.meta.url));

/**
 * Compiles the program of the nodes. Run as TypeScript, it takes time and memory that users do not
 * pay.
 */
export function compiledEntry(directory: string, source: string = sourceEntry): string {
  // Nothing imports the programs of threads.
  const threads = globSync(join(root, 'src/{wal,worker-thread}/**/!(*.test).ts'));
  compile([source, ...threads], { from: root, to: directory });
  return join(directory, relative(root, source).replace(/\.ts$/, '.js'));
}

export function compile(
  files: readonly string[],
  { from, to }: { readonly from: string; readonly to: string },
): void {
  const options =
    '--ignoreConfig --noCheck --target es2025 --module nodenext --rewriteRelativeImportExtensions';
  const places = ['--rootDir', from, '--outDir', to];
  execFileSync(join(root, 'node_modules/.bin/tsc'), [...options.split(' '), ...places, ...files]);
}

export class NodeProcess<Requests extends RequestTable<Requests> = NodeRequests> {
  readonly nodeId: NodeId;
  /** May be raised for requests that take long. */
  answerMsMax: number = answerMsMax;
  readonly #child: ChildProcess;
  readonly #exited: Promise<void>;
  readonly #waiting: Map<number, (reply: ReplyMessage) => void> = new Map();
  #requestCount = 0;
  #exit = '';

  /** @param isYielding it runs only when no other process wants the core (Linux: `chrt --idle`) */
  constructor(nodeId: NodeId, isYielding = false, entry: string = sourceEntry) {
    this.nodeId = nodeId;
    const { execPath, execArgv } = process;
    const command = isYielding ? ['chrt', '--idle', '0', execPath] : [execPath];
    this.#child = fork(entry, {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
      execPath: must(command[0], 'a command has a name'),
      execArgv: [...command.slice(1), ...execArgv],
    });
    this.#child.on('message', (message) => {
      const reply = message as ReplyMessage;
      this.#waiting.get(reply.id)?.(reply);
      this.#waiting.delete(reply.id);
    });
    this.#exited = new Promise((resolve) => {
      this.#child.once('exit', (code, signal) => {
        this.#exit = `node ${nodeId} ended with ${signal ?? code}`;
        for (const [id, wake] of this.#waiting) wake({ id, error: this.#exit });
        this.#waiting.clear();
        resolve();
      });
    });
  }

  get pid(): number {
    return must(this.#child.pid, 'the process has started');
  }

  ask<Name extends keyof Requests & string>(
    name: Name,
    ...[body]: Requests[Name]['request'] extends undefined ? [] : [body: Requests[Name]['request']]
  ): Promise<Requests[Name]['reply']> {
    if (this.#exit !== '') return Promise.reject(new Error(this.#exit));
    this.#requestCount += 1;
    const id = this.#requestCount;
    return new Promise((resolve, reject) => {
      const overdue = setTimeout(() => {
        this.#waiting.delete(id);
        reject(new Error(`node ${this.nodeId} did not answer "${name}"`));
      }, this.answerMsMax);
      this.#waiting.set(id, ({ body: answer, error }) => {
        clearTimeout(overdue);
        if (error === undefined) resolve(answer);
        else reject(new Error(`node ${this.nodeId}, ${name}: ${error}`));
      });
      this.#child.send({ id, name, body });
    });
  }

  /** Lets the process stand still, with its connections open. */
  freeze(): void {
    this.#child.kill('SIGSTOP');
  }

  /** Ends the process at once. */
  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exited;
  }
}

/** `spread`: the nodes lead in turn. `one`: one node leads every partition. */
export type LeaderPlacement = 'spread' | 'one';

export interface ClusterOptions {
  /** Default 3; they are named a, b, c, … */
  readonly nodeCount?: number | undefined;
  readonly partitions: number;
  readonly placement: LeaderPlacement;
  /** Only the leaders of so many partitions are placed (default: all). */
  readonly placedCount?: number;
  /** The result of `compiledEntry`; by default the nodes run from the sources. */
  readonly entry?: string | undefined;
  readonly wal: WalEngine;
  /** Each node has its store in a directory below. */
  readonly directory: string;
  /** Whether machines without a table have a small snapshot. */
  readonly hasSnapshots?: boolean;
  /** Whether the machines are those of `taught.ts`. */
  readonly isTaught?: boolean;
  /** What a delaying link adds between any two nodes; by default there is none. */
  readonly roundTripMs?: number;
  /** The option `worker` of the nodes. */
  readonly hasWorker?: boolean;
  /** The nodes' transport (default: socket), and how they authenticate (default: not at all). */
  readonly transport?: TransportKind;
  readonly security?: SecurityKind;
}

/** A formed cluster. */
export interface Cluster extends AsyncDisposable {
  readonly nodes: readonly NodeProcess[];
  readonly endpoints: readonly Endpoint[];
  /** Leaders of partitions 1 … n. */
  readonly leaders: readonly NodeProcess[];
  /** Restarts a node on its store after its process was ended. */
  restart(ended: NodeProcess, isYielding: boolean): NodeProcess;
  /** Opens the node of a process that was restarted. */
  open(node: NodeProcess): Promise<void>;
}

/**
 * Starts a cluster and waits until every partition has its leader. `await using` ends the
 * processes. What fails on a busy machine (a port that was taken meanwhile, a hand-over that took
 * too long) is tried again.
 */
export async function startCluster(options: ClusterOptions): Promise<Cluster> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await tryStart({ ...options, directory: join(options.directory, `start-${attempt}`) });
    } catch (error) {
      if (attempt === startAttemptsMax) throw error;
      console.error('the cluster did not start, again:', error);
    }
  }
}

async function tryStart(options: ClusterOptions): Promise<Cluster> {
  const nodeIds = Array.from({ length: options.nodeCount ?? 3 }, (_, at) => (10 + at).toString(36));
  const { roundTripMs = 0, isTaught = false } = options;
  const listens = await freeEndpoints(nodeIds.length);
  const delayed = roundTripMs > 0 ? listens : [];
  const links = await Promise.all(delayed.map((listen) => delayingLink(listen, roundTripMs)));
  const endpoints = listens.map((listen, at) => links[at]?.endpoint ?? listen);
  const members = Object.fromEntries(nodeIds.map((nodeId, at) => [nodeId, endpoints[at] ?? '']));
  const { partitions, wal, directory, hasSnapshots = false } = options;
  const { transport = 'socket', hasWorker = false } = options;
  const security = await securityOf(options.security ?? 'none', { directory, nodes: nodeIds });
  const nodes = nodeIds.map((nodeId) => new NodeProcess(nodeId, false, options.entry));
  const open = async (node: NodeProcess): Promise<void> => {
    const { nodeId } = node;
    const path = join(directory, nodeId);
    const network = { transport, security: security(nodeId) };
    const request = { nodeId, members, partitions, wal, path, network };
    const listen = must(listens[nodeIds.indexOf(nodeId)], 'a node is a member');
    await node.ask('open', { ...request, listen, hasSnapshots, isTaught, hasWorker });
  };
  const restart = (ended: NodeProcess, isYielding: boolean): NodeProcess => {
    const node = new NodeProcess(ended.nodeId, isYielding, options.entry);
    nodes[nodes.indexOf(ended)] = node;
    return node;
  };
  const end = async (): Promise<void> => {
    await Promise.all(nodes.map((node) => node.kill()));
    for (const link of links) link[Symbol.dispose]();
  };
  try {
    await Promise.all(nodes.map(open));
    const leaders = await settleLeaders(nodes, options);
    if (isTaught) {
      const filler = must(leaders[0], 'a partition has a leader');
      // The keys are put one by one, which takes long on a busy machine.
      filler.answerMsMax = 5 * answerMsMax;
      await filler.ask('fillTaught');
      await Promise.all(nodes.map((node) => node.ask('catchUpTaught')));
    }
    return { nodes, endpoints, leaders, restart, open, [Symbol.asyncDispose]: end };
  } catch (error) {
    await end();
    throw error;
  }
}

async function settleLeaders(
  nodes: readonly NodeProcess[],
  { placement, placedCount }: ClusterOptions,
): Promise<readonly NodeProcess[]> {
  const elected = await agreedLeaders(nodes);
  // A single partition keeps the leader that was elected.
  const offset = nodes.findIndex((node) => node.nodeId === elected[0]);
  const transfers = elected.slice(0, placedCount).map(async (leader, at) => {
    const turn = placement === 'spread' ? at : 0;
    const { nodeId: to } = nodes[(offset + turn) % nodes.length] as NodeProcess;
    if (to !== leader) await nodeOf(nodes, leader).ask('transfer', { partitionId: at + 1, to });
  });
  await Promise.all(transfers);
  return (await agreedLeaders(nodes)).map((nodeId) => nodeOf(nodes, nodeId));
}

/** The leaders once all nodes name the same ones, among themselves. */
export async function agreedLeaders(nodes: readonly NodeProcess[]): Promise<readonly NodeId[]> {
  const isAmong = (leader: NodeId): boolean => nodes.some(({ nodeId }) => nodeId === leader);
  for (const deadlineMs = performance.now() + answerMsMax; performance.now() < deadlineMs;) {
    const [first = [], ...others] = await Promise.all(nodes.map((node) => node.ask('leaders')));
    if (first.every(isAmong) && others.every((other) => other.join() === first.join()))
      return first;
    await new Promise((resolve) => setTimeout(resolve, 50 + first.length / 50));
  }
  throw new Error('the nodes do not agree on their leaders');
}

function nodeOf(nodes: readonly NodeProcess[], nodeId: NodeId): NodeProcess {
  return must(
    nodes.find((node) => node.nodeId === nodeId),
    'a leader is one of the nodes',
  );
}

/** Loopback endpoints that were free a moment ago. */
export async function freeEndpoints(count: number): Promise<readonly Endpoint[]> {
  const servers = await Promise.all(Array.from({ length: count }, listen));
  const endpoints = servers.map((server) => {
    const address = server.address();
    if (address === null || typeof address === 'string') throw new Error('no port was given');
    return `127.0.0.1:${address.port}`;
  });
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return endpoints;
}

function listen(): Promise<Server> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once('error', reject);
    server.listen(0, '127.0.0.1', () => resolve(server));
  });
}
