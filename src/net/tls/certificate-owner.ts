// Which node a certificate belongs to: by its names, which the CA has signed, or by its key
// if keys are pinned.

import { createHash, type X509Certificate } from 'node:crypto';
import type { TlsFiles } from '../../ports/tls-files.ts';
import type { NodeId } from '../../ports/transport.ts';

/** Names shown per certificate; one may have thousands. */
const shownNamesMax = 8;

/** Pinned keys with their owners. */
export type PinnedKeys = ReadonlyMap<string, readonly NodeId[]>;

/** The owners of each fingerprint; undefined if keys are not pinned. */
export function pinnedKeys({ pins }: TlsFiles): PinnedKeys | undefined {
  if (pins === undefined) return undefined;
  const owners = new Map<string, NodeId[]>();
  for (const [name, pinned] of Object.entries(pins)) {
    for (const pin of typeof pinned === 'string' ? [pinned] : pinned) {
      owners.set(pin, [...(owners.get(pin) ?? []), name]);
    }
  }
  return owners;
}

/** As in the option `pins`: `sha256/BASE64` of the public key. */
export function fingerprintOf(certificate: X509Certificate): string {
  const key = certificate.publicKey.export({ type: 'spki', format: 'der' });
  return `sha256/${createHash('sha256').update(key).digest('base64')}`;
}

/** Whether a verified certificate belongs to a node. */
export function belongsTo(
  certificate: X509Certificate,
  nodeId: NodeId,
  pinned: PinnedKeys | undefined,
): boolean {
  if (pinned !== undefined)
    return pinned.get(fingerprintOf(certificate))?.includes(nodeId) ?? false;
  const names = alternativeNames(certificate);
  return names.includes(`DNS:${nodeId}`) || names.includes(`URI:urn:kommander:node:${nodeId}`);
}

/** The owner's names in a verified certificate, for logs: `a`, `urn:kommander:client:client`, … */
export function ownerNames(
  certificate: X509Certificate,
  pinned: PinnedKeys | undefined,
): readonly string[] {
  if (pinned !== undefined) return pinned.get(fingerprintOf(certificate)) ?? [];
  const names = alternativeNames(certificate).flatMap((name) => {
    const [, text] = /^(?:DNS|URI):(.+)$/.exec(name) ?? [];
    return text === undefined ? [] : [text.slice(0, 256)];
  });
  // Some versions of Node.js give undefined for an empty subject.
  return names.length > 0
    ? names.slice(0, shownNamesMax)
    : [(certificate.subject ?? '').slice(0, 256)];
}

/**
 * `DNS:a`, `URI:…`, `IP Address:…`. Node.js separates names with commas, and quotes those that
 * contain a comma or an unusual character. No node has such a name, and a quoted one must not count
 * as several.
 */
export function alternativeNames(certificate: X509Certificate): readonly string[] {
  try {
    const text = certificate.subjectAltName ?? '';
    return text.replaceAll(/"(?:[^"\\]|\\.)*"/g, '').split(', ');
  } catch {
    // Newer versions of Node.js throw for a list that is empty or malformed.
    return [];
  }
}
