// Peers on real networks: their names lead to several addresses, or to others than before; and when
// they go away, nodes hear of it at once, or as soon as silence can be told from patience.
// Slow: it waits for real time-outs of networks.

import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { must } from '../../src/base/assert.ts';
import type {
  TransportNodeOptions,
  TransportNodeOrder,
  TransportNodeReport,
} from '../fixtures/transport-node.ts';
import { testCertificates } from '../support/certificates.ts';
import { startNameServer } from '../support/name-server.ts';
import { type Namespace, networkNamespaces } from '../support/network-namespaces.ts';
import { NodeProcess } from '../support/node-process.ts';
import { until } from '../support/until.ts';

const fixture = fileURLToPath(new URL('../fixtures/transport-node.ts', import.meta.url));

type Report<Kind extends TransportNodeReport['kind']> = Extract<
  TransportNodeReport,
  { readonly kind: Kind }
>;

interface RunningTransport {
  readonly child: ChildProcess;
  readonly endpoint: string;
  /** What it said about peer b. */
  readonly reachable: Report<'reachable'>[];
  tell(order: TransportNodeOrder): void;
  /** Looks after its connections so far. */
  turns(): Promise<number>;
  kill(): Promise<unknown>;
}

async function startTransport(
  t: TestContext,
  options: TransportNodeOptions,
  machine?: Namespace,
): Promise<RunningTransport> {
  const command = [...(machine?.command ?? []), process.execPath];
  const node = new NodeProcess([fixture, JSON.stringify(options)], { t, command, ipc: true });
  const { child } = node;
  const reports: TransportNodeReport[] = [];
  child.on('message', (said: TransportNodeReport) => reports.push(said));
  const of = <Kind extends TransportNodeReport['kind']>(kind: Kind): Report<Kind>[] =>
    reports.filter((said): said is Report<Kind> => said.kind === kind);
  const { endpoint } = await node.until(`${options.nodeId} listens`, () => of('open')[0]);
  return {
    child,
    endpoint,
    get reachable() {
      return of('reachable');
    },
    tell: (order) => void child.send(order),
    async turns() {
      const before = of('turns').length;
      child.send({ kind: 'count' } satisfies TransportNodeOrder);
      return (await node.until('it counts', () => of('turns')[before])).turns;
    },
    kill: () => node.end('SIGKILL'),
  };
}

async function untilReachable(node: RunningTransport, isReachable: boolean): Promise<void> {
  await until(
    `b is ${isReachable ? 'reached' : 'lost'}`,
    () => node.reachable.at(-1)?.isReachable === isReachable,
    25,
    // Later, a PING would tell it.
    patient.keepAliveMs,
  );
}

/** No PING and no deadline would tell of a lost peer within the time of a test. */
const patient = { keepAliveMs: 60_000, connectTimeoutMs: 60_000 };

/** Refuses or swallows what comes to the port of a node there. */
function block(machine: Namespace, verdict: string, destination = ''): void {
  machine.run('nft add table inet faults');
  machine.run('nft add chain inet faults input { type filter hook input priority 0 ; }');
  machine.run(
    `nft add rule inet faults input ${destination} tcp dport 8001 ${verdict}`.replace('  ', ' '),
  );
}

const refusing = 'reject with tcp reset';

const deafAddresses = {
  refuses: { verdict: refusing, isEncrypted: false },
  'is silent': { verdict: 'drop', isEncrypted: false },
  'is silent, over TLS': { verdict: 'drop', isEncrypted: true },
} as const;

for (const [way, { verdict, isEncrypted }] of Object.entries(deafAddresses)) {
  test(`a peer whose name has several addresses is reached though the first of them ${way}`, async (t) => {
    const machines = networkNamespaces(t, { machines: 2, programs: ['dnsmasq', 'nft'] });
    if (machines === undefined) return;
    const [machineA, machineB] = machines as [Namespace, Namespace];
    machineB.run('ip addr add 10.77.0.12/24 dev eth0');
    const names = startNameServer(t, machines);
    const [first] = await names.setAddresses('b.test', ['10.77.0.2', '10.77.0.12']);
    block(machineB, verdict, `ip daddr ${first}`);
    const filesOf = isEncrypted ? await testCertificates(t, ['a', 'b']) : undefined;
    const optionsOf = (nodeId: string): TransportNodeOptions => {
      const security = filesOf && ({ mode: 'mtls', ...filesOf(nodeId) } as const);
      const transport = { connectTimeoutMs: 8_000, ...(security && { security }) };
      return { nodeId, listen: '0.0.0.0:8001', transport };
    };
    await startTransport(t, optionsOf('b'), machineB);
    const a = await startTransport(t, optionsOf('a'), machineA);
    a.tell({ kind: 'call', peer: 'b', endpoint: 'b.test:8001' });
    await untilReachable(a, true);
    assert.equal(a.reachable.length, 1, 'the first attempt found it');
  });
}

test('a peer that comes back at another address of its name is reached there, and at the last one while the name server is silent', async (t) => {
  const machines = networkNamespaces(t, { machines: 3, programs: ['dnsmasq', 'nft'] });
  if (machines === undefined) return;
  const [machineA, machineB, machineC] = machines as [Namespace, Namespace, Namespace];
  const names = startNameServer(t, machines);
  await names.setAddresses('b.test', ['10.77.0.2']);
  const options = { nodeId: 'b', listen: '0.0.0.0:8001' };
  const b = await startTransport(t, options, machineB);
  const transport = { connectTimeoutMs: 1_000 };
  const a = await startTransport(t, { nodeId: 'a', listen: '0.0.0.0:8001', transport }, machineA);
  a.tell({ kind: 'call', peer: 'b', endpoint: 'b.test:8001' });
  await untilReachable(a, true);

  await b.kill();
  await untilReachable(a, false);
  await names.setAddresses('b.test', ['10.77.0.3']);
  const moved = await startTransport(t, options, machineC);
  await untilReachable(a, true);

  machineA.run('nft add table inet names');
  machineA.run('nft add chain inet names input { type filter hook input priority 0 ; }');
  machineA.run('nft add rule inet names input udp dport 53 drop');
  await moved.kill();
  await untilReachable(a, false);
  await startTransport(t, options, machineC);
  await untilReachable(a, true);
});

test('a peer whose process was killed is lost at once, and its closed port does not cost patience', async (t) => {
  const b = await startTransport(t, { nodeId: 'b', listen: '127.0.0.1:0' });
  const a = await startTransport(t, { nodeId: 'a', listen: '127.0.0.1:0', transport: patient });
  a.tell({ kind: 'call', peer: 'b', endpoint: b.endpoint });
  await untilReachable(a, true);
  await b.kill();
  await untilReachable(a, false);
  await startTransport(t, { nodeId: 'b', listen: b.endpoint });
  await untilReachable(a, true);
});

test('a peer that refuses what is sent to it is lost with the first frame', async (t) => {
  const machines = networkNamespaces(t, { machines: 2, programs: ['nft'] });
  if (machines === undefined) return;
  const [machineA, machineB] = machines as [Namespace, Namespace];
  await startTransport(t, { nodeId: 'b', listen: '0.0.0.0:8001' }, machineB);
  const options = { nodeId: 'a', listen: '0.0.0.0:8001', transport: patient };
  const a = await startTransport(t, options, machineA);
  a.tell({ kind: 'call', peer: 'b', endpoint: '10.77.0.2:8001' });
  await untilReachable(a, true);
  block(machineB, refusing);
  a.tell({ kind: 'send', peer: 'b' });
  await untilReachable(a, false);
  assert.match(a.reachable.at(-1)?.reason ?? '', /ECONNRESET/);
  machineB.run('nft delete table inet faults');
  await untilReachable(a, true);
});

test('a peer that falls silent is lost when three PINGs are unanswered: at the fourth look', async (t) => {
  const machines = networkNamespaces(t, { machines: 2, programs: ['nft'] });
  if (machines === undefined) return;
  const [machineA, machineB] = machines as [Namespace, Namespace];
  await startTransport(t, { nodeId: 'b', listen: '0.0.0.0:8001' }, machineB);
  // A number that no other timer has: its turns are counted.
  const options = { nodeId: 'a', listen: '0.0.0.0:8001', transport: { keepAliveMs: 313 } };
  const a = await startTransport(t, options, machineA);
  a.tell({ kind: 'call', peer: 'b', endpoint: '10.77.0.2:8001' });
  await untilReachable(a, true);
  block(machineB, 'drop');
  const turns = await a.turns();
  await untilReachable(a, false);
  const lost = must(a.reachable.at(-1), 'it was lost');
  assert.match(lost.reason, /3 PINGs are unanswered/);
  assert.ok(lost.turns - turns <= 4, `${lost.turns - turns} looks`);
  machineB.run('nft delete table inet faults');
  await untilReachable(a, true);
});
