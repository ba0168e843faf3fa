// Real nodes in the process of the test, of the library or with the options of `kommander serve`:
// their ports, their directories and their end. Nodes that are killed are in `node-process.ts`.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { type KommanderNode, openNode, type StartOptions } from '../../src/index.ts';
import type { Observer } from '../../src/ports/observer.ts';
import type { ServeOptions } from '../../src/server/options/serve.ts';
import type { Server } from '../../src/server/serve/serve.ts';
import { serveOptions } from '../server/support.ts';
import { freeMembers, memberList } from './ports.ts';
import { allReady, type ServerPlace } from './ready.ts';

export const portTokens = { full: 'the-token-that-acts', readOnly: 'the-token-that-looks' };

export type RealServer = Server & ServerPlace;

type Opened = Pick<RealServer, 'nodeId' | 'node' | 'close'> & { readonly url: string | undefined };
type Changes = Partial<ServeOptions>;
type Flags = Readonly<Record<string, string>>;

/** Only `form` waits for the nodes, so that a test can open some that never get ready. */
export class RealNodes implements AsyncDisposable {
  readonly members: Readonly<Record<string, string>>;
  readonly #opened = new Set<Opened>();
  #directory: string | undefined;

  /** @param t the test at whose end they are closed */
  constructor(members: RealNodes['members'] = {}, t?: TestContext) {
    this.members = members;
    t?.after(() => this[Symbol.asyncDispose]());
  }

  get openIds(): string[] {
    return [...this.#opened].map(({ nodeId }) => nodeId);
  }

  /** A path in a directory that is removed at the end. */
  at(name: string): string {
    this.#directory ??= mkdtempSync(join(tmpdir(), 'kommander-'));
    return join(this.#directory, name);
  }

  node(nodeId: string): KommanderNode {
    return must(this.#find(nodeId), `${nodeId} is open`).node;
  }

  url(nodeId: string): string {
    return must(this.#find(nodeId)?.url, `${nodeId} listens`);
  }

  /** Opens a node of the library. One that is no member joins. @param open of another release */
  async open(
    nodeId: string,
    options: Partial<StartOptions>,
    open: typeof openNode = openNode,
  ): Promise<KommanderNode> {
    const { members } = this;
    const cluster = nodeId in members ? { members } : { join: Object.values(members) };
    const node = await open({ nodeId, ...cluster, data: this.at(nodeId), logger() {}, ...options });
    this.#opened.add({ nodeId, node, url: node.http?.url, close: () => node.close() });
    return node;
  }

  /** Opens a server with `serveOptions`. */
  serve(nodeId: string, changes: Changes = {}, observer?: Observer): Promise<RealServer> {
    return this.#serve(serveOptions(nodeId, this.members, changes), observer);
  }

  /** Opens a server as the command does. @param flags by their names in a settings file */
  async serveFlags(nodeId: string, flags: Flags, changes: Changes = {}): Promise<RealServer> {
    const { readServeOptions } = await import('../../src/server/options/serve.ts');
    const members = nodeId in this.members && { members: memberList(this.members) };
    const all = { nodeId, ...members, http: '127.0.0.1:0', ...flags };
    return await this.#serve({ ...readServeOptions({ flags: all, environment: {} }), ...changes });
  }

  /** Opens each member, and waits until all are ready. After a failure none stays open. */
  async form<Member>(open: (nodeId: string) => Promise<Member>): Promise<Member[]> {
    const opening = Object.keys(this.members).map((nodeId) => open(nodeId));
    try {
      const members = await Promise.all(opening);
      await allReady([...this.#opened].map(({ node }) => ({ node })));
      return members;
    } catch (error) {
      await Promise.allSettled(opening);
      await this[Symbol.asyncDispose]();
      throw error;
    }
  }

  /** Closes the node if it is open, and keeps its directory. */
  async close(nodeId: string): Promise<void> {
    const opened = this.#find(nodeId);
    if (opened !== undefined && this.#opened.delete(opened)) await opened.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.openIds.map((nodeId) => this.close(nodeId)));
    if (this.#directory !== undefined) rmSync(this.#directory, { recursive: true, force: true });
  }

  #find(nodeId: string): Opened | undefined {
    return [...this.#opened].findLast((each) => each.nodeId === nodeId);
  }

  async #serve(options: ServeOptions, observer: Observer = () => {}): Promise<RealServer> {
    // Tests of the library do not pay for loading the server.
    const { openServer } = await import('../../src/server/serve/serve.ts');
    const server = await openServer(options, observer);
    const opened = { ...server, nodeId: options.nodeId, url: `http://${server.http}` };
    this.#opened.add(opened);
    return opened;
  }
}

/** Gives the members their ports. None is open yet. */
export async function realNodes(memberIds: readonly string[], t?: TestContext): Promise<RealNodes> {
  return new RealNodes(await freeMembers(memberIds), t);
}

/** A ready cluster of nodes with the option `http`. */
export async function portCluster(
  optionsByNode: Readonly<Record<string, Partial<StartOptions>>>,
): Promise<RealNodes> {
  const nodes = await realNodes(Object.keys(optionsByNode));
  const tokens = [portTokens.full, `${portTokens.readOnly} read-only`];
  const http = { listen: '127.0.0.1:0', tokens };
  await nodes.form((nodeId) => nodes.open(nodeId, { http, ...optionsByNode[nodeId] }));
  return nodes;
}

/** A ready cluster of one server. Without a test, the caller closes it. */
export async function readyServer(changes: Changes, t?: TestContext): Promise<RealServer> {
  const nodes = await realNodes(['a'], t);
  return must((await nodes.form((nodeId) => nodes.serve(nodeId, changes)))[0], 'it is open');
}

/** @returns the URL of a `readyServer` */
export async function singleServer(t: TestContext, changes: Changes = {}): Promise<string> {
  return (await readyServer(changes, t)).url;
}
