// Which transport the nodes of a benchmark send with, and how they authenticate: the choices of the
// command line, and the certificates and secrets that belong to them.

import { join } from 'node:path';
import type { NodeId } from '../../src/index.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import type { NetworkTransport } from '../../src/transport/network-transport.ts';
import { restTransport } from '../../src/transport/rest.ts';
import type { SecurityOptions } from '../../src/transport/security/security-options.ts';
import type { NetworkTransportOptions } from '../../src/transport/shared/transport-options.ts';

/** With `--compare`, this file runs on earlier releases too. Their default transport is gRPC. */
const { socketTransport } = await import('../../src/transport/socket.ts').catch(
  (error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') throw error;
    return { socketTransport: grpcTransport };
  },
);

export const transportKinds = ['socket', 'grpc', 'rest'] as const;
export type TransportKind = (typeof transportKinds)[number];

export const securityKinds = ['none', 'tls', 'mtls', 'shared-secret', 'shared-secret+tls'] as const;
export type SecurityKind = (typeof securityKinds)[number];

/** What a node process is told: plain values. */
export interface NetworkChoice {
  readonly transport: TransportKind;
  readonly security: SecurityOptions | undefined;
}

const secrets = ['a secret that is good enough for a benchmark'];

/** Makes the transport of one node. */
export function transportOf(
  { transport, security }: NetworkChoice,
  options: Omit<NetworkTransportOptions, 'security'> = {},
): NetworkTransport {
  const all = { ...options, ...(security && { security }) };
  return { socket: socketTransport, grpc: grpcTransport, rest: restTransport }[transport](all);
}

/**
 * Writes the certificates of `nodes` below `directory`, when `kind` needs any; gives the options of
 * each node.
 */
export async function securityOf(
  kind: SecurityKind,
  { directory, nodes }: { readonly directory: string; readonly nodes: readonly NodeId[] },
): Promise<(nodeId: NodeId) => SecurityOptions | undefined> {
  if (kind === 'none') return () => undefined;
  if (kind === 'shared-secret') return () => ({ mode: 'shared-secret', secrets });
  const certificates = join(directory, 'certificates');
  // Loaded here, so that it does not count in the memory of the nodes.
  const { writeCertificates } = await import('../../src/cli/certificates/certificates.ts');
  await writeCertificates({ directory: certificates, nodes, hosts: [] });
  return (nodeId) => {
    const files = {
      certificateFile: join(certificates, `${nodeId}.pem`),
      keyFile: join(certificates, `${nodeId}.key`),
      caFile: join(certificates, 'ca.pem'),
    };
    return kind === 'shared-secret+tls'
      ? { mode: 'shared-secret', secrets, tls: files }
      : { mode: kind, ...files };
  };
}
