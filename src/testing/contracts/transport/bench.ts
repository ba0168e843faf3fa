// The fixture for tests of transports: fake nodes that record what they have received, and that
// wait for it without timers. The contract decides what is right.

import { assert } from '../../../base/assert.ts';
import { nextTurn } from '../../../base/sleep.ts';
import type { NodeCalls } from '../../../ports/calls.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { ObservedEvent } from '../../../ports/observer.ts';
import {
  type Endpoint,
  type Frame,
  Lane,
  type NodeAnswer,
  type NodeId,
  type NodeIdentity,
  type Transport,
  type TransportContext,
} from '../../../ports/transport.ts';
import { drawNonce } from '../../../time/seed.ts';
import { fakeCalls } from './fake-calls.ts';
import { numberedFrame } from './sample-frames.ts';

/** Transports to try out, all of one network. */
export interface TransportSubject {
  /** Makes a transport that is not yet opened. */
  readonly make: () => Transport;
  /** The endpoint at which each transport listens, with port 0. */
  readonly listen: Endpoint;
  readonly clock: Clock;
  /** Bytes that may wait for one peer and lane: at least 2 MiB. */
  readonly outboxBytesMax: number;
  /** Frees what the factory made. Runs after all transports were closed. */
  dispose?(): Promise<void>;
}

/** One open transport, and everything that it has reported. */
export interface BenchNode {
  readonly transport: Transport;
  readonly endpoint: Endpoint;
  readonly received: { readonly from: NodeId; readonly lane: Lane; readonly frame: Frame }[];
  readonly reachability: { readonly peer: NodeId; readonly isReachable: boolean }[];
  /** The peers that have refused this node, and why. */
  readonly refusedBy: { readonly peer: NodeId; readonly code: string }[];
  readonly events: ObservedEvent[];
  frames(from: NodeId, lane: Lane): Frame[];
  items(): Frame['items'];
  refusals(code: string): ObservedEvent[];
  /** `Transport.ask`, which the transport must have. */
  ask(endpoint: Endpoint, request: Uint8Array): Promise<NodeAnswer>;
  /** Changes its identity, as a node does that joins a cluster. */
  join(clusterId: string): void;
  /** Resolves when `condition` holds, checked whenever the transport reports something. */
  until(condition: () => boolean): Promise<void>;
}

/** The identity of the node. All nodes share the defaults. */
export interface BenchNodeOptions extends Partial<NodeIdentity> {
  readonly nodeId: NodeId;
  readonly listen?: Endpoint;
  /** Answers the calls of other programs. */
  readonly answers?: Partial<NodeCalls>;
  /** Answers the requests that other nodes make with `Transport.ask`. */
  readonly answer?: TransportContext['answer'];
}

/** Transports of one network under test, opened with listeners that remember. */
export interface TransportBench {
  readonly outboxBytesMax: number;
  make(): Transport;
  node(options: BenchNodeOptions): Promise<BenchNode>;
  /** Opens a transport that `make` made. */
  open(transport: Transport, options: BenchNodeOptions): Promise<BenchNode>;
  /** Two nodes that reach each other. */
  connectedPair(first: NodeId, second: NodeId): Promise<readonly [BenchNode, BenchNode]>;
  /** Lets waiting callbacks run. */
  nextTurn(): Promise<void>;
  /** Resolves when all lanes to `peer` drop frames; each learns of a loss by itself. */
  untilDropped(node: BenchNode, peer: NodeId): Promise<void>;
  close(): Promise<void>;
}

/** Makes a bench; `close` closes every transport that it made. */
export function transportBench(subject: TransportSubject): TransportBench {
  const opened: Transport[] = [];
  const bench: TransportBench = {
    outboxBytesMax: subject.outboxBytesMax,
    make() {
      const transport = subject.make();
      opened.push(transport);
      return transport;
    },
    node: (options) => bench.open(bench.make(), options),
    open: (transport, options) => openBenchNode(subject, transport, options),
    async connectedPair(first, second) {
      const a = await bench.node({ nodeId: first });
      const b = await bench.node({ nodeId: second });
      a.transport.setPeer(second, b.endpoint);
      b.transport.setPeer(first, a.endpoint);
      await a.until(() => a.reachability.at(-1)?.isReachable === true);
      await b.until(() => b.reachability.at(-1)?.isReachable === true);
      // Some transports first report that a peer is unreachable. Tests look only at later reports.
      a.reachability.splice(0, a.reachability.length - 1);
      b.reachability.splice(0, b.reachability.length - 1);
      return [a, b];
    },
    nextTurn: () => nextTurn(subject.clock),
    async untilDropped(node, peer) {
      for (const lane of Object.values(Lane))
        while (node.transport.send(peer, lane, numberedFrame(1))) await bench.nextTurn();
    },
    async close() {
      await Promise.all(opened.map((transport) => transport.close()));
    },
  };
  return bench;
}

async function openBenchNode(
  subject: TransportSubject,
  transport: Transport,
  options: BenchNodeOptions,
): Promise<BenchNode> {
  const {
    nodeId,
    clusterId = 'contract',
    incarnation = 1,
    listen = subject.listen,
    answers,
    answer,
  } = options;
  let identity = { clusterId, nodeId, incarnation, startId: drawNonce() };
  const refusedBy: BenchNode['refusedBy'] = [];
  const waiters = new Set<() => void>();
  const received: BenchNode['received'] = [];
  const reachability: BenchNode['reachability'] = [];
  const events: ObservedEvent[] = [];
  const notifyWaiters = (): void => {
    for (const waiter of waiters) waiter();
  };
  const endpoint = await transport.open({
    get identity() {
      return identity;
    },
    ...(answer && { answer }),
    listen,
    clock: subject.clock,
    observer(event) {
      events.push(event);
      notifyWaiters();
    },
    calls: fakeCalls({ statusJson: () => JSON.stringify({ nodeId }), ...answers }),
    receive(from, lane, frame) {
      received.push({ from, lane, frame });
      notifyWaiters();
    },
    reachable(peer, isReachable) {
      reachability.push({ peer, isReachable });
      notifyWaiters();
    },
    refused(peer, { code }) {
      refusedBy.push({ peer, code });
      notifyWaiters();
    },
  });
  return {
    transport,
    endpoint,
    received,
    reachability,
    refusedBy,
    events,
    frames: (from, lane) =>
      received.filter((one) => one.from === from && one.lane === lane).map(({ frame }) => frame),
    items: () => received.flatMap(({ frame }) => frame.items),
    refusals: (code) =>
      events.filter(({ name, fields }) => name === 'peer-refused' && fields.code === code),
    ask(to, request) {
      assert(transport.ask !== undefined, 'the transport carries requests');
      return transport.ask(to, request);
    },
    join(joined) {
      identity = { ...identity, clusterId: joined, incarnation: incarnation + 1 };
    },
    until: (condition) =>
      new Promise((resolve) => {
        const waiter = (): void => {
          if (!condition()) return;
          waiters.delete(waiter);
          resolve();
        };
        waiters.add(waiter);
        waiter();
      }),
  };
}
