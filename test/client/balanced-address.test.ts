// Three nodes on hosts of their own behind one address, which is balanced as a Service of
// Kubernetes is: by NAT, for each new connection. Every host loses packets all the time.
// Slow: it starts processes on networks of their own.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { entryFile } from '../support/command-line.ts';
import { type Namespace, networkNamespaces } from '../support/network-namespaces.ts';
import { NodeProcess, serveProcess } from '../support/node-process.ts';
import { quickStart } from '../support/quick-start.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const fixture = join(import.meta.dirname, '../fixtures/balanced-client.ts');
const address = '10.77.0.200';
const url = `http://${address}:7101`;
const lossPercent = 5;

/** Replaces the rules for what arrives at a host. */
function drop(host: Namespace, ...matches: string[]): void {
  const rules = [`numgen random mod 100 < ${lossPercent}`, ...matches].map(
    (match) => `add rule ip faults in iifname eth0 ${match} drop`,
  );
  const chain = 'add chain ip faults in { type filter hook input priority 0 ; }';
  host.run(`nft add table ip faults ; ${chain} ; flush table ip faults ; ${rules.join(' ; ')}`);
}

/** New connections go to these hosts in turn; the open ones stay where they are. */
function balance(caller: Namespace, hosts: readonly Namespace[]): void {
  const map = hosts.map(({ ipv4 }, at) => `${at} : ${ipv4[0]}`).join(' , ');
  const chain = 'add chain ip service out { type nat hook output priority 0 ; }';
  const rule = `add rule ip service out ip daddr ${address} dnat to numgen inc mod ${hosts.length} map { ${map} }`;
  caller.run(`nft add table ip service ; ${chain} ; flush table ip service ; ${rule}`);
}

test('calls, a watch, a lock, a worker and commands outlast faults behind one address', async (t) => {
  const [caller, ...hosts] = networkNamespaces(t, { machines: 4, programs: ['nft'] }) ?? [];
  const [first] = hosts;
  if (caller === undefined || first === undefined) return;
  const on = (host: Namespace) => ({ t, command: [...host.command, process.execPath, quickStart] });
  const directory = temporaryDirectory(t);
  const [token, tokenFile, secretFile] = [
    randomUUID(),
    join(directory, 'token'),
    join(directory, 'secret'),
  ];
  writeFileSync(tokenFile, token, { mode: 0o600 });
  writeFileSync(secretFile, randomUUID(), { mode: 0o600 });
  const members = hosts.map(({ ipv4 }, at) => `n${at}=${ipv4[0]}:8001`).join();
  for (const [at, host] of hosts.entries()) {
    const flags = ['--members', members, '--data', join(directory, `n${at}`), '--partitions', '1'];
    flags.push('--security', 'shared-secret', '--secret-file', secretFile);
    serveProcess(`n${at}`, ':7101', [...flags, '--http-token-file', tokenFile], on(host));
  }
  for (const host of [caller, ...hosts]) drop(host);
  const run = (...words: string[]) =>
    new NodeProcess([entryFile, ...words, '--url', url, '--token-file', tokenFile], on(caller));
  balance(caller, [first]);
  await until('the cluster works', async () => (await run('put', 'key', 'value').exited) === 0);
  const application = new NodeProcess([fixture, url, token], on(caller));
  async function checkProgress(): Promise<void> {
    const count = application.stdout.split('wrote').length + 20;
    for (const verb of ['wrote', 'saw', 'worked']) await application.prints(`${verb} ${count}.`);
    assert.equal(await run('get', 'key').exited, 0);
  }
  await checkProgress();

  // The node that has all connections loses its peers, and still gets a third of the new ones.
  balance(caller, hosts);
  drop(first, 'tcp dport 8001', 'tcp sport 8001');
  await checkProgress();
  drop(first);

  // The open connections die in silence, as when a NAT fails over.
  const sockets = caller.run('ss -Htn state established');
  const ports = Array.from(sockets.matchAll(/10\.77\.0\.1:(\d+)/g), ([, port]) => port);
  for (const host of hosts) drop(host, `tcp dport 7101 tcp sport { ${ports.join(' , ')} }`);
  await checkProgress();

  // A host is gone, and the balancer does not notice.
  hosts[1]?.setPlugged(0, false);
  await checkProgress();
});
