// Nodes on machines of their own, without a default route: they find each other by multicast over
// IPv4 and IPv6, form their cluster, and lose and find whoever was unplugged.
// Slow: it starts processes on networks of their own.

import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { must } from '../../src/base/assert.ts';
import type { MulticastOptions } from '../../src/discovery/multicast.ts';
import type { MulticastNodeOptions, MulticastNodeReport } from '../fixtures/multicast-node.ts';
import { type Namespace, networkNamespaces } from '../support/network-namespaces.ts';
import { NodeProcess } from '../support/node-process.ts';
import { until, waitMsMax } from '../support/until.ts';

const fixture = fileURLToPath(new URL('../fixtures/multicast-node.ts', import.meta.url));

interface RunningNode {
  readonly nodeId: string;
  readonly child: ChildProcess;
  /** What discovery last reported, as `id@endpoint …`. */
  found: string;
  leader: string | undefined;
  readonly entries: string[];
  readonly events: string[];
}

function startNode(t: TestContext, machine: Namespace, options: MulticastNodeOptions): RunningNode {
  const command = [...machine.command, process.execPath];
  const { child } = new NodeProcess([fixture, JSON.stringify(options)], { t, command, ipc: true });
  const node: RunningNode = {
    nodeId: options.nodeId,
    child,
    found: '',
    leader: undefined,
    entries: [],
    events: [],
  };
  child.on('message', (said: MulticastNodeReport) => {
    if (said.kind === 'found') {
      node.found = said.nodes.map(({ nodeId, endpoint }) => `${nodeId}@${endpoint}`).join(' ');
    } else if (said.kind === 'leader') node.leader = said.leader;
    else if (said.kind === 'entry') node.entries.push(said.text);
    else node.events.push(said.name);
  });
  return node;
}

/** a, b and c on machines of their own. */
function startThree(
  t: TestContext,
  machines: readonly Namespace[],
  settings: {
    readonly multicast: (machine: Namespace) => MulticastOptions;
    readonly listen: (machine: Namespace) => string;
  },
): readonly RunningNode[] {
  const members = ['a', 'b', 'c'];
  return members.map((nodeId, at) => {
    const machine = must(machines[at], 'every node has a machine');
    const [multicast, listen] = [settings.multicast(machine), settings.listen(machine)];
    return startNode(t, machine, { nodeId, members, listen, multicast });
  });
}

async function allHave(nodes: readonly RunningNode[], text: string): Promise<void> {
  must(nodes[0], 'there are nodes').child.send(text);
  await until(`all have ${text}`, () => nodes.every(({ entries }) => entries.includes(text)));
}

const secrets = ['the secret of these machines'];
/** Quicker than by default: a test waits for silence. */
const quick = { intervalMs: 200, expiryMs: 1_500 };

test('machines on one network form a cluster by multicast, lose who is unplugged, and find it again', async (t) => {
  const machines = networkNamespaces(t, { machines: 4 });
  if (machines === undefined) return;
  const nodes = startThree(t, machines, {
    listen: ({ ipv4 }) => `${ipv4[0]}:8001`,
    multicast: ({ ipv4: [address = ''] }) => ({ ...quick, interfaces: [address], secrets }),
  });
  const everybody = 'a@10.77.0.1:8001 b@10.77.0.2:8001 c@10.77.0.3:8001';
  await until('all are found', () => nodes.every(({ found }) => found === everybody));
  await until('all know the leader', () => nodes.every(({ leader }) => leader !== undefined));
  await allHave(nodes, 'one');

  // Another cluster with the same ids, and one that wants to take part and has no secret.
  const machine = must(machines[3], 'there is a fourth machine');
  const other = startNode(t, machine, {
    nodeId: 'a',
    members: ['a'],
    listen: `${machine.ipv4[0]}:8001`,
    multicast: { interfaces: ['eth0'], cluster: 'other' },
  });
  const intruder = startNode(t, machine, {
    nodeId: 'd',
    members: ['a', 'b', 'c', 'd'],
    listen: `${machine.ipv4[0]}:8002`,
    multicast: { interfaces: ['eth0'] },
  });
  await until('the other cluster forms', () => other.leader === 'a');
  await until('the intruder is told of', () =>
    nodes.every(({ events }) => events.includes('announcement-refused')),
  );
  assert.equal(other.found, `a@${machine.ipv4[0]}:8001`);
  assert.equal(intruder.leader, undefined);

  machines[2]?.setPlugged(0, false);
  await until('c has expired', () => nodes[0]?.found === everybody.replace(/ c@.*/, ''));
  await until('c hears only itself', () => nodes[2]?.found === 'c@10.77.0.3:8001');
  await allHave(nodes.slice(0, 2), 'two');
  machines[2]?.setPlugged(0, true);
  await until('all are found again', () => nodes.every(({ found }) => found === everybody));
  await allHave(nodes, 'three');
  assert.ok(nodes.every(({ events }) => !events.includes('node-id-claimed-twice')));
});

test('machines form a cluster by an IPv6 group', async (t) => {
  const machines = networkNamespaces(t, { machines: 3 });
  if (machines === undefined) return;
  const nodes = startThree(t, machines, {
    listen: ({ ipv6 }) => `[${ipv6[0]}]:8001`,
    multicast: () => ({ ...quick, group: 'ff02::4b:4d44', port: 1_901 }),
  });
  const everybody = 'a@[fd77:1::1]:8001 b@[fd77:1::2]:8001 c@[fd77:1::3]:8001';
  await until('all are found', () => nodes.every(({ found }) => found === everybody));
  await until('all know the leader', () => nodes.every(({ leader }) => leader !== undefined));
  await allHave(nodes, 'one');
});

test('a machine on two networks hears each of them, one that comes later, and one that is another under its name', async (t) => {
  const machines = networkNamespaces(t, { machines: 3, networks: 2 });
  if (machines === undefined) return;
  machines[1]?.setPlugged(0, false);
  machines[2]?.setPlugged(0, false);
  machines[2]?.setPlugged(1, false);
  const nodes = startThree(t, machines, {
    listen: ({ ipv4 }) => (ipv4[0] === '10.77.0.2' ? `${ipv4[1]}:8001` : `${ipv4[0]}:8001`),
    multicast: ({ ipv4 }) =>
      ipv4[0] === '10.77.0.1' ? { ...quick, interfaces: [...ipv4] } : quick,
  });
  const [a, b, c] = ['a@10.77.0.1:8001', 'b@10.77.1.2:8001', 'c@10.77.0.3:8001'];
  await until('a hears b, on the second network', () => nodes[0]?.found === `${a} ${b}`);
  await until('c hears itself', () => nodes[2]?.found === c);
  machines[2]?.setPlugged(0, true);
  await until('c hears a, on the first network', () => nodes[2]?.found === `${a} ${c}`);
  await until('a hears both', () => nodes[0]?.found === `${a} ${b} ${c}`);
  await until('b hears a, and c not', () => nodes[1]?.found === `${a} ${b}`);
  machines[2]?.replaceInterface(0);
  machines[1]?.setPlugged(0, true);
  await until('c hears b by its new interface, and is heard', () =>
    nodes.every(({ found }) => found === `${a} ${b} ${c}`),
  );
});

test('a machine on which nobody is heard is told of before a demo starts nodes that would wait for ever', (t) => {
  const machines = networkNamespaces(t, { machines: 1 });
  if (machines === undefined) return;
  const check = new URL('../../src/cli/demo/multicast-check.ts', import.meta.url).href;
  const script = `
    const socket = require('node:dgram').createSocket('udp4');
    socket.bind(1900, async () => {
      const { loopbackMulticast } = await import('${check}');
      await loopbackMulticast().catch(({ code, message }) => console.log(code, message));
      socket.close();
    });`;
  const [command = '', ...before] = machines[0]?.command ?? [];
  const { stdout } = spawnSync(command, [...before, process.execPath, '-e', script]);
  assert.match(
    String(stdout),
    /^DISCOVERY_FAILED multicast does not work on 127\.0\.0\.1 \(.*EADDRINUSE.*run the demo without/,
  );
});

test('a machine with very many interfaces hears 64 of them, and leaves those of containers out', (t) => {
  const machines = networkNamespaces(t, { machines: 1 });
  if (machines === undefined) return;
  const [command = '', ...before] = machines[0]?.command ?? [];
  const lines = Array.from({ length: 35 }, (_, at) => [
    `link add veth${at} type veth peer name net${at}`,
    ...['veth', 'net'].flatMap((side, half) => [
      `addr add 10.99.${half}.${at + 1}/32 dev ${side}${at}`,
      `link set ${side}${at} up`,
    ]),
  ]);
  const made = spawnSync(command, [...before, 'ip', '-batch', '-'], {
    input: lines.flat().join('\n'),
  });
  assert.equal(made.status, 0, String(made.stderr));
  const multicast = new URL('../../src/discovery/multicast.ts', import.meta.url).href;
  const sockets = new URL('../../src/discovery/multicast/sockets.ts', import.meta.url).href;
  const { href: clock } = new URL('../../src/time/system-clock.ts', import.meta.url);
  const script = `
    import { interfacesFor, openMulticastSockets } from '${sockets}';
    import { multicastDiscovery } from '${multicast}';
    import { systemClock as clock } from '${clock}';
    const choice = { family: 4, named: undefined, ownHost: '10.99.0.35' };
    const { interfaces, skipped } = interfacesFor(choice, () => {});
    console.log(interfaces[0].name, skipped.length, skipped.every((name) => /^veth/.test(name)));
    const heard = new Set();
    const onError = (where, error) => console.log(where, error);
    const onDatagram = (_, from) => {
      if (heard.add(from).size === 64) void sockets.close().then(() => console.log('all heard'));
    };
    const place = { group: '239.0.0.222', port: 1_900, family: 4, isExplicit: false };
    const sockets = await openMulticastSockets({ ...place, interfaces, onDatagram, onError });
    sockets.send(Uint8Array.of(1));
    const self = { nodeId: 'a', endpoint: '10.99.0.35:8001', startId: 'one' };
    const discovery = multicastDiscovery({ port: 1_901, intervalMs: 20 });
    const observer = ({ name, fields }) => console.log(name, fields.count);
    await discovery.open(() => {}, { self, clock, observer });
    setTimeout(() => discovery.close(), 200);`;
  const flags = ['--input-type=module', '-e', script];
  const { stdout, stderr } = spawnSync(command, [...before, process.execPath, ...flags], {
    timeout: waitMsMax,
  });
  assert.deepEqual(
    String(stdout).trim().split('\n').sort(),
    ['all heard', 'discovery-interfaces-left-out 8', 'veth34 8 true'],
    String(stderr),
  );
});

test('the resolv.conf of a machine counts: search domains, dots, comments, and silent name servers', async (t) => {
  const machines = networkNamespaces(t, { machines: 2, programs: ['dnsmasq'] });
  const [server, client] = machines ?? [];
  if (server === undefined || client === undefined) return;
  const directory = `/etc/netns/${client.name}`;
  t.after(() => rmSync(directory, { recursive: true }));
  mkdirSync(directory, { recursive: true });
  writeFileSync(
    `${directory}/resolv.conf`,
    `# name servers of which the first two say nothing
; nameserver 10.77.0.1
search nowhere.test svc.test. # more
options edns0 ndots:3 timeout:1
nameserver 10.77.0.98
nameserver 10.77.0.99
nameserver ${server.ipv4[0]}
`,
  );
  const [command = '', ...before] = server.command;
  const flags = ['--keep-in-foreground', '--conf-file=/dev/null', '--user=', '--pid-file='];
  const records = ['--local=/test/', '--srv-host=_raft._tcp.raft.svc.test,a.raft.svc.test,8001'];
  const dnsmasq = spawn(
    command,
    [...before, 'dnsmasq', ...flags, '--no-resolv', '--no-hosts', ...records],
    { env: { PATH: `${process.env.PATH}:/usr/sbin` }, stdio: 'ignore' },
  );
  t.after(() => dnsmasq.kill('SIGKILL'));
  const { href: dns } = new URL('../../src/discovery/dns.ts', import.meta.url);
  const { href: clock } = new URL('../../src/time/system-clock.ts', import.meta.url);
  const script = `
    import { dnsDiscovery } from '${dns}';
    import { systemClock as clock } from '${clock}';
    const discovery = dnsDiscovery({ name: '_raft._tcp.raft' });
    const found = ([node]) => {
      console.log(node.nodeId, node.endpoint);
      process.exit();
    };
    setInterval(() => {}, 1_000);
    const self = { nodeId: 'b', endpoint: 'b.test:8001', startId: 'one' };
    await discovery.open(found, { self, clock, observer: ({ fields }) => console.error(fields) });`;
  const [program = '', ...rest] = client.command;
  const { stdout, stderr } = spawnSync(
    program,
    [...rest, process.execPath, '--input-type=module', '-e', script],
    { timeout: waitMsMax },
  );
  assert.equal(String(stdout), 'a a.raft.svc.test:8001\n', String(stderr));
});
