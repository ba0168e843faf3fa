// Nodes with directories and ports that run the builds of `builds.ts`, as an operator meets them.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { type Finding, type KommanderNode, openNode, type StartOptions } from '../../src/index.ts';
import type { AnyService } from './builds.ts';
import { type Outcome, runCommand } from './command-line.ts';
import { freeMembers } from './ports.ts';
import { realNodes } from './real-nodes.ts';
import { until } from './until.ts';

/** A node that runs, with the service that it has as `shop`. */
export class Deployed {
  readonly node: KommanderNode;
  readonly shop: AnyService;
  /** The names of its log events. */
  readonly logged: readonly string[];

  constructor(node: KommanderNode, shop: AnyService, logged: readonly string[]) {
    this.node = node;
    this.shop = shop;
    this.logged = logged;
  }

  call(name: string, input?: unknown): Promise<unknown> {
    type Methods = Record<string, (input: unknown, options: object) => Promise<unknown>>;
    const method = (this.node.service(this.shop) as never as Methods)[name];
    assert.ok(method, name);
    return method(input, { timeoutMs: 40_000 });
  }

  kommander(...words: string[]): Promise<Outcome> {
    return runCommand([...words, '--url', `${this.node.http?.url}`]);
  }

  /** Waits until all partitions of the service are in this version. */
  reached(version: number): Promise<void> {
    return until(async () => {
      const { versions = [] } = (await this.node.upgradeStatus()).machines?.[0] ?? {};
      return versions.length === 1 && versions[0]?.version === version;
    }, 20);
  }

  /** Waits for a finding whose evidence matches. */
  async finding(cause: Finding['cause'], evidence: RegExp): Promise<Finding> {
    let found: Finding | undefined;
    await until(async () => {
      const { findings } = await this.node.explain();
      found = findings.find((each) => each.cause === cause && evidence.test(each.evidence.join()));
      return found !== undefined;
    }, 20);
    return found as Finding;
  }

  /** What `/readyz` says; undefined if the node is ready. */
  async unreadiness(): Promise<string | undefined> {
    const answer = await fetch(`${this.node.http?.url}/readyz`);
    const text = await answer.text();
    return answer.ok ? undefined : text;
  }
}

export interface Hosts {
  readonly members: Readonly<Record<string, string>>;
  /** A path in the directory of the test. */
  at(name: string): string;
  /** Stops the node if it runs, and starts it. */
  start(nodeId: string, shop: AnyService, options?: Partial<StartOptions>): Promise<Deployed>;
  stop(nodeId: string): Promise<void>;
}

/** @param joining further nodes, which join the members */
export async function hostsFor(
  t: TestContext,
  memberIds: readonly string[],
  { joining = [], open = openNode }: { joining?: readonly string[]; open?: typeof openNode } = {},
): Promise<Hosts> {
  const nodes = await realNodes(memberIds, t);
  const addresses = { ...nodes.members, ...(await freeMembers(joining)) };
  return {
    members: nodes.members,
    at: (name) => nodes.at(name),
    stop: (nodeId) => nodes.close(nodeId),
    async start(nodeId, shop, options) {
      await nodes.close(nodeId);
      const logged: string[] = [];
      const usual: Partial<StartOptions> = {
        listen: must(addresses[nodeId], 'it has a port'),
        machines: { shop },
        http: { listen: '127.0.0.1:0' },
        logger: ({ name }) => void logged.push(name),
        tickMs: 20,
      };
      const node = await nodes.open(nodeId, { ...usual, ...options }, open);
      return new Deployed(node, shop, logged);
    },
  };
}

/** @returns what the command has printed */
export function succeeded({ code, stdout, stderr }: Outcome): string {
  assert.equal(code, 0, stdout + stderr);
  return stdout;
}

export function refused({ code, stdout, stderr }: Outcome, reason: RegExp): void {
  assert.notEqual(code, 0, stdout);
  assert.match(stderr, reason);
}

/** A service in memory whose command `add` adds this much. */
export function adding(
  step: number,
  more: { commands?: object; name?: string; migrate?: unknown } = {},
): object {
  return {
    initial: () => ({ total: 0 }),
    queries: { total: (state: { total: number }) => state.total },
    ...more,
    commands: { add: (state: { total: number }) => (state.total += step), ...more.commands },
  };
}

/** The commands `order`, which sets a timer, and `remind`, which that timer would fire. */
export const reminding: object = {
  order: (_: object, id: string, context: { setTimer(...given: unknown[]): void }) =>
    context.setTimer(id, { afterMs: 86_400_000 }, 'remind', id),
  remind() {},
};

/** A migration that multiplies the total of `adding`. */
export function multiplying(factor: number): (state: { total: number }) => void {
  return (state) => {
    state.total *= factor;
  };
}
