// Authentication between the nodes of the demo: files in the directory of the run, and the flags of
// `serve` that name them. The shared secret is changed while the nodes run, in an order in which
// all nodes always accept each other.

import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { renamePathSync } from '../../ports/file-system.ts';
import type { DemoOptions } from './options.ts';

/**
 * The wait after each step. Nodes poll their secret file every second, and load it once it has
 * stopped changing.
 */
const reloadMs = 3_000;

export interface NodeSecurity {
  /** For `serve`, by node id. */
  readonly flags: ReadonlyMap<string, readonly string[]>;
  /**
   * Gives all nodes another secret, and reports each step. Does nothing with certificates.
   *
   * @param signal stops the rotation between two steps, which is safe: the nodes still accept each
   * other
   */
  rotateSecret(say: (text: string) => void, signal: AbortSignal): Promise<void>;
}

/** Writes the files that `security` needs. */
export async function openNodeSecurity(
  { security }: Pick<DemoOptions, 'security'>,
  { directory, nodeIds }: { readonly directory: string; readonly nodeIds: readonly string[] },
): Promise<NodeSecurity> {
  switch (security) {
    case undefined:
      return { flags: new Map(), rotateSecret: async () => {} };
    case 'mtls':
      return await withCertificates(join(directory, 'certificates'), nodeIds);
    case 'shared-secret':
      return withSecrets(directory, nodeIds);
  }
}

async function withCertificates(
  directory: string,
  nodeIds: readonly string[],
): Promise<NodeSecurity> {
  const { writeCertificates } = await import('../certificates/certificates.ts');
  await writeCertificates({ directory, nodes: nodeIds, hosts: ['127.0.0.1'] });
  const flagsOf = (nodeId: string): readonly string[] => [
    ...['--security', 'mtls', '--tls-ca', join(directory, 'ca.pem')],
    ...['--tls-certificate', join(directory, `${nodeId}.pem`)],
    ...['--tls-key', join(directory, `${nodeId}.key`)],
  ];
  const flags = new Map(nodeIds.map((nodeId) => [nodeId, flagsOf(nodeId)]));
  return { flags, rotateSecret: async () => {} };
}

/** Each node has its own file, as on separate machines. */
function withSecrets(directory: string, nodeIds: readonly string[]): NodeSecurity {
  const fileOf = (nodeId: string): string => join(directory, `${nodeId}.secret`);
  let currentSecret = newSecret();

  function writeSecrets(...secrets: readonly string[]): void {
    for (const nodeId of nodeIds) {
      const draft = `${fileOf(nodeId)}.draft`;
      writeFileSync(draft, `${secrets.join('\n')}\n`, { mode: 0o600 });
      renamePathSync(draft, fileOf(nodeId));
    }
  }

  writeSecrets(currentSecret);
  const flagsOf = (nodeId: string): readonly string[] => [
    '--security',
    'shared-secret',
    '--secret-file',
    fileOf(nodeId),
  ];
  return {
    flags: new Map(nodeIds.map((nodeId) => [nodeId, flagsOf(nodeId)])),
    async rotateSecret(say, signal) {
      const [old, next] = [currentSecret, newSecret()];
      const steps: readonly [string, readonly string[]][] = [
        ['every node accepts a new secret', [old, next]],
        ['every node signs with the new secret', [next, old]],
        ['no node accepts the old secret any more', [next]],
      ];
      currentSecret = next;
      for (const [text, secrets] of steps) {
        if (signal.aborted) return;
        writeSecrets(...secrets);
        await pause(reloadMs);
        say(text);
      }
    },
  };
}

function newSecret(): string {
  return randomBytes(32).toString('hex');
}
