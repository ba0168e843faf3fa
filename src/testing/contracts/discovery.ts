// The contract of `Discovery`, as tests for any runner: `discoveryContract({ test }, factory)`. If
// the nodes that a discovery reports can change, the test subject has `steps`, each of which makes
// one change.

import assert from 'node:assert/strict';
import { isNodeId, parseEndpoint } from '../../base/endpoint.ts';
import { nextTurn } from '../../base/sleep.ts';
import type { DiscoveredNode, Discovery, DiscoveryContext } from '../../ports/discovery.ts';
import { silentObserver } from '../../ports/observer.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type ContractRunner, type Rule, rulesOf, withCleanUp } from './runner.ts';

/** A change of the nodes: one comes, moves or goes. */
export interface DiscoveryStep {
  readonly happen: () => void | Promise<void>;
  /** The nodes that the discovery must report afterwards. */
  readonly expected: readonly DiscoveredNode[];
}

/** A discovery to try out, not yet opened. */
export interface DiscoverySubject {
  readonly discovery: Discovery;
  /** The nodes that the discovery must report when it is open. */
  readonly expected: readonly DiscoveredNode[];
  /** Changes, in order (default: it never changes). */
  readonly steps?: readonly DiscoveryStep[];
  /** The context for `open` (default: node `contract` at 127.0.0.1:7999, system clock). */
  readonly context?: DiscoveryContext;
  /** Frees what the factory made. Runs after `discovery.close()`. */
  dispose?(): Promise<void>;
}

/**
 * Registers the contract's tests. The runner's own timeout is what ends a discovery that never
 * reports.
 *
 * @param open makes a fresh subject for each test
 */
export function discoveryContract(
  runner: ContractRunner,
  open: () => Promise<DiscoverySubject>,
): void {
  const withSubject = rulesOf(runner, open);
  const rule: Rule<DiscoverySubject> = (name, body) =>
    withSubject(name, (subject) =>
      withCleanUp(
        () => body(subject),
        () => subject.discovery.close(),
      ),
    );

  rule('open reports everything that is known', async (subject) => {
    await openAndRecord(subject);
  });

  rule('every report names well-formed nodes, each once', async (subject) => {
    const reports = await openAndRecord(subject);
    for (const step of subject.steps ?? []) await reports.after(step);
    for (const nodes of reports.received) {
      for (const { nodeId, endpoint } of nodes) {
        parseEndpoint(endpoint, { option: 'endpoint' });
        assert.ok(nodeId === undefined || isNodeId(nodeId), `"${nodeId}" is a node id`);
      }
      const names = nodes.map(({ nodeId, endpoint }) => nodeId ?? `@${endpoint}`);
      assert.equal(new Set(names).size, nodes.length, 'no node is reported twice');
    }
  });

  rule('every change is reported, with everything that is known then', async (subject) => {
    const reports = await openAndRecord(subject);
    for (const step of subject.steps ?? []) await reports.after(step);
  });

  rule('a report that was given stays as it is', async (subject) => {
    const reports = await openAndRecord(subject);
    for (const step of subject.steps ?? []) await reports.after(step);
    assert.deepEqual(reports.received, reports.copies);
  });

  rule('nothing is reported after close', async (subject) => {
    const reports = await openAndRecord(subject);
    await subject.discovery.close();
    const count = reports.received.length;
    for (const { happen } of subject.steps ?? []) {
      await happen();
      await turns(contextOf(subject));
    }
    assert.equal(reports.received.length, count);
  });

  rule('what is known from the start by a written list is what is reported', async (subject) => {
    const { fixedNodes } = subject.discovery;
    if (fixedNodes === undefined) return;
    assert.equal(subject.steps?.length ?? 0, 0, 'nodes that change are not fixed');
    const fixed = Object.entries(fixedNodes).map(([nodeId, endpoint]) => ({ nodeId, endpoint }));
    assert.deepEqual(keysOf(fixed).sort(), keysOf(subject.expected).sort());
  });

  rule('close is idempotent, also when it was never opened', async ({ discovery }) => {
    await discovery.close();
    await discovery.close();
  });
}

interface Reports {
  readonly received: (readonly DiscoveredNode[])[];
  /** A copy of each report, made when it arrived. */
  readonly copies: (readonly DiscoveredNode[])[];
  /** Resolves as soon as the last report names exactly `expected`, in any order. */
  until(expected: readonly DiscoveredNode[]): Promise<void>;
  /** Lets a step happen, and waits until it is reported. */
  after(step: DiscoveryStep): Promise<void>;
}

/** Opens the discovery, and waits until it has reported the expected nodes. */
async function openAndRecord(subject: DiscoverySubject): Promise<Reports> {
  const received: (readonly DiscoveredNode[])[] = [];
  const copies: (readonly DiscoveredNode[])[] = [];
  let wake = () => {};
  const reports: Reports = {
    received,
    copies,
    async until(expected) {
      const wanted = keysOf(expected).sort();
      for (;;) {
        const last = received.at(-1);
        if (last !== undefined && String(keysOf(last).sort()) === String(wanted)) return;
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
    },
    async after({ happen, expected }) {
      await happen();
      await reports.until(expected);
    },
  };
  const changed = (nodes: readonly DiscoveredNode[]): void => {
    received.push(nodes);
    copies.push(structuredClone(nodes));
    wake();
  };
  await subject.discovery.open(changed, contextOf(subject));
  await reports.until(subject.expected);
  return reports;
}

function contextOf({ context }: DiscoverySubject): DiscoveryContext {
  if (context !== undefined) return context;
  const self = { nodeId: 'contract', endpoint: '127.0.0.1:7999', startId: 'one' };
  return { self, clock: systemClock, observer: silentObserver };
}

/** Lets input that is on its way arrive. */
async function turns({ clock }: DiscoveryContext): Promise<void> {
  for (let count = 0; count < 10; count++) {
    await nextTurn(clock);
  }
}

function keysOf(nodes: readonly DiscoveredNode[]): string[] {
  return nodes.map(({ nodeId, endpoint }) => `${nodeId ?? ''}@${endpoint}`);
}
