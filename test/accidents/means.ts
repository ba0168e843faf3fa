// What accidents are caused and repaired with.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { signCertificate } from '../../src/cli/certificates/x509.ts';
import { statusOf } from '../server/support.ts';
import type { CertificatesOf } from '../support/certificates.ts';
import { runCommand } from '../support/command-line.ts';
import { type NodeProcess, openProcesses } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

type Three = Readonly<Record<'a' | 'b' | 'c', NodeProcess>> & {
  readonly nodes: readonly NodeProcess[];
};

export async function threeNodes(
  t: TestContext,
  options?: Parameters<typeof openProcesses>[2],
): Promise<Three> {
  const nodes = await openProcesses(t, ['a', 'b', 'c'], options);
  const [a, b, c] = nodes;
  assert.ok(a && b && c);
  return { nodes, a, b, c };
}

/** A path in a directory that lasts as long as the test. */
export function scratchPath(t: TestContext, name: string): string {
  const directory = temporaryDirectory(t);
  return join(directory, name);
}

/** A reader never sees half of it. */
export function replaceFile(path: string, text: string): void {
  writeFileSync(`${path}.new`, text, { mode: 0o600 });
  renameSync(`${path}.new`, path);
}

export async function restartInOrder(
  node: NodeProcess,
  setting?: Parameters<NodeProcess['restart']>[0],
): Promise<void> {
  await node.end('SIGTERM');
  node.restart(setting);
  await allReady([node]);
}

/** Starts a node that will not get ready. */
export async function startUnready(node: NodeProcess): Promise<void> {
  node.restart();
  await until(async () => (await statusOf(node.url)) !== undefined, 100);
}

/** Starts a node on an empty directory, as one that joins. */
export function joinAnew(node: NodeProcess, member: NodeProcess): void {
  node.emptyDisk();
  const way = ['--listen', endpointOf(node), '--join', endpointOf(member)];
  node.restart({ flags: node.flags.toSpliced(node.flags.indexOf('--members'), 2, ...way) });
}

export function flagOf({ flags }: NodeProcess, flag: string): string {
  return flags[flags.indexOf(flag) + 1] ?? '';
}

function endpointOf(node: NodeProcess): string {
  return new RegExp(`${node.nodeId}=([^,]+)`).exec(flagOf(node, '--members'))?.[1] ?? '';
}

/** Runs a command that has to succeed. @returns its output */
export async function kommander(...words: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runCommand(words);
  assert.equal(code, 0, `kommander ${words.join(' ')}\n${stdout}${stderr}`);
  return stdout;
}

/** Replaces a node's certificate by one for the same key. */
export async function certify(
  files: CertificatesOf,
  nodeId: string,
  notAfterMs: number,
): Promise<void> {
  const authority = {
    certificate: new X509Certificate(readFileSync(files('ca').certificateFile)),
    privateKey: createPrivateKey(readFileSync(files('ca').keyFile)),
  };
  const { certificateFile } = files(nodeId);
  const { publicKey, validFromDate } = new X509Certificate(readFileSync(certificateFile));
  const names = { subject: nodeId, dnsNames: [nodeId], addresses: [], uris: [] };
  const dates = { notBeforeMs: validFromDate.getTime(), notAfterMs };
  replaceFile(
    certificateFile,
    await signCertificate({ ...names, ...dates, use: 'node', publicKey }, authority),
  );
}

/**
 * The variables with which libfaketime shifts the wall clock of a process by what `file` says, such
 * as `+5m`.
 */
export function shiftedClock(file: string): Record<string, string> {
  return {
    LD_PRELOAD: String(execFileSync('faketime', ['-m', 'now', 'printenv', 'LD_PRELOAD'])).trim(),
    FAKETIME_TIMESTAMP_FILE: file,
    FAKETIME_CACHE_DURATION: '1',
    FAKETIME_DONT_FAKE_MONOTONIC: '1',
  };
}

/** The variables with which a server stores the first value of `key` with a wrong bit. */
export function faultyMemory(key: string): Record<string, string> {
  const [machine, fault] = ['../../src/server/keys/store/machine.ts', './flipped-bit.ts'].map(
    (path) => JSON.stringify(import.meta.resolve(path)),
  );
  const source = `import { KeyValueMachine } from ${machine};
    import { withFlippedBit } from ${fault};
    KeyValueMachine.prototype.apply = withFlippedBit(${JSON.stringify(key)});`;
  return { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(source)}` };
}

/**
 * Drops all packets between a node and its peers. On loopback only the group of its process tells
 * its connections from theirs.
 *
 * @returns what lets them pass again
 */
export function dropPackets(
  node: NodeProcess,
  gid: number,
  peers: readonly NodeProcess[],
): () => void {
  assert.deepEqual(Object.keys(networkInterfaces()), ['lo'], 'the firewall is that of a namespace');
  const portOf = (each: NodeProcess): string => endpointOf(each).replace(/.*:/, '');
  execFileSync('nft', [
    `table inet accident { chain out {
      type filter hook output priority 0
      tcp dport ${portOf(node)} drop
      tcp sport ${portOf(node)} drop
      meta skgid ${gid} tcp dport { ${peers.map(portOf).join()} } drop
    }; }`,
  ]);
  return () => void execFileSync('nft', ['flush table inet accident']);
}
