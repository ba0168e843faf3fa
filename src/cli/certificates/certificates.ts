// `kommander certs dev`: writes a CA and certificates signed by it, so that a cluster can
// be tried with mutual TLS. Existing files are kept and used; nothing is ever overwritten.

import {
  createPrivateKey,
  generateKeyPairSync,
  type KeyObject,
  X509Certificate,
} from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, open, readdir, readFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import path from 'node:path';
import { isNodeId, nodeIdRule } from '../../base/endpoint.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { isSystemError } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { decodePemFile } from '../../base/written-text.ts';
import type { Clock } from '../../index.ts';
import { belongsTo } from '../../net/index.ts';
import { removePath } from '../../ports/file-system.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type CertificateContent, signCertificate } from './x509.ts';

export interface CertificateOrder {
  /** Created if it does not exist. */
  readonly directory: string;
  /** Node ids. `ca` and `client` are not allowed, because other files have those names. */
  readonly nodes: readonly string[];
  /**
   * Host names and IP addresses of the nodes, for programs that check them, such as browsers and
   * curl. A host name that is also the id of a node is only added to the certificate of that node.
   */
  readonly hosts: readonly string[];
  /**
   * Days until the certificates of nodes and the client expire: 1 … 3650 (default 365). The
   * CA has 3650.
   */
  readonly days?: number;
  /** When they become valid (default: the clock of this host). */
  readonly clock?: Pick<Clock, 'wallMs'>;
}

/** One certificate in the directory. */
export interface DirectoryCertificate {
  /** Name of its files without the extension. */
  readonly name: string;
  /** Whether it existed before. */
  readonly isKept: boolean;
  readonly notAfter: Date;
}

const dayMs = 86_400_000;
const daysMax = 3_650;
/** Clocks of other hosts may be slower than this one. */
const clockSlackMs = 3_600_000;

/**
 * Writes `ca.pem`, `ca.key`, and `NAME.pem`, `NAME.key` for every node and for `client` where they
 * are missing. Only the owner can read the keys. Returns the CA's certificate first, then
 * those of the nodes and the client.
 *
 * @throws INVALID_OPTION a value is not valid, the directory cannot be used, or the existing files
 *   do not match
 */
export async function writeCertificates(
  order: CertificateOrder,
): Promise<readonly DirectoryCertificate[]> {
  validateOrder(order);
  const { directory, nodes, days = 365 } = order;
  const nowMs = (order.clock ?? systemClock).wallMs();
  const notBeforeMs = nowMs - clockSlackMs;
  try {
    await mkdir(path.resolve(directory), { recursive: true });
    const authority = await openAuthority(directory, notBeforeMs);
    const authorityEndMs = authority.certificate.validToDate.getTime();
    if (authorityEndMs <= nowMs) throw invalid('out', `${directory}/ca.pem has expired`);
    const validity = { notBeforeMs, notAfterMs: Math.min(nowMs + days * dayMs, authorityEndMs) };
    const present = await namesIn(directory);
    await checkHostsOf(directory, present, nodes);
    const nodeIds = new Set([...nodes, ...present]);
    const certificates = [describeCertificate('ca', authority)];
    for (const node of new Set(nodes)) {
      const hosts = order.hosts.filter((host) => host !== node && !nodeIds.has(host));
      const content = { ...nodeNames(node, hosts), ...validity, use: 'node' } as const;
      certificates.push(await addCertificate({ directory, name: node, authority, nowMs }, content));
    }
    const uris = ['urn:kommander:client:client'];
    const content = { dnsNames: [], addresses: [], uris, ...validity, use: 'client' } as const;
    certificates.push(
      await addCertificate({ directory, name: 'client', authority, nowMs }, content),
    );
    return certificates;
  } catch (error) {
    if (isKommanderError(error) || !isSystemError(error)) throw error;
    throw invalid('out', `${directory} cannot be used: ${error.message}`, error);
  }
}

/** A certificate and its key. */
interface CertificateWithKey {
  readonly certificate: X509Certificate;
  readonly privateKey: KeyObject;
  readonly isReused: boolean;
}

async function openAuthority(directory: string, notBeforeMs: number): Promise<CertificateWithKey> {
  const present = await readPair(directory, 'ca');
  if (present !== undefined) {
    if (present.certificate.ca && present.privateKey.asymmetricKeyType === 'ec') return present;
    throw invalid('out', `${directory}/ca.pem is not a CA with an EC key; use another directory`);
  }
  const { publicKey, privateKey } = newKeys();
  const content: CertificateContent = {
    subject: 'Kommander development CA',
    dnsNames: [],
    addresses: [],
    uris: [],
    use: 'authority',
    publicKey,
    notBeforeMs,
    notAfterMs: notBeforeMs + daysMax * dayMs,
  };
  return await writePair(directory, 'ca', {
    privateKey,
    pem: await signCertificate(content, { privateKey }),
  });
}

async function addCertificate(
  place: {
    readonly directory: string;
    readonly name: string;
    readonly authority: CertificateWithKey;
    readonly nowMs: number;
  },
  content: Omit<CertificateContent, 'subject' | 'publicKey'>,
): Promise<DirectoryCertificate> {
  const { directory, name, authority, nowMs } = place;
  const present = await readPair(directory, name);
  if (present !== undefined) {
    const { certificate } = present;
    const isSigned = certificate.verify(authority.certificate.publicKey);
    if (isSigned && certificate.validToDate.getTime() > nowMs)
      return describeCertificate(name, present);
    const why = isSigned ? 'has expired' : `was not signed by ${directory}/ca.pem`;
    throw invalid(
      'out',
      `${directory}/${name}.pem ${why}: remove ${name}.pem and ${name}.key, or use another directory`,
    );
  }
  const { publicKey, privateKey } = newKeys();
  const pem = await signCertificate({ ...content, subject: name, publicKey }, authority);
  return describeCertificate(name, await writePair(directory, name, { privateKey, pem }));
}

/** @throws INVALID_OPTION an existing certificate has the id of another node as a host name */
async function checkHostsOf(
  directory: string,
  present: readonly string[],
  nodes: readonly string[],
): Promise<void> {
  for (const name of present) {
    // A certificate without a key was not made here.
    if (!existsSync(path.join(directory, `${name}.key`))) continue;
    const pair = await readPair(directory, name);
    const other = nodes.find(
      (node) => node !== name && pair && belongsTo(pair.certificate, node, undefined),
    );
    if (other === undefined) continue;
    throw invalid(
      'nodes',
      `${directory}/${name}.pem has the host ${other}, so node ${name} could act as node ${other}: remove ${name}.pem and ${name}.key, and make them again`,
    );
  }
}

/** The names that identify a node, and its host names. */
function nodeNames(
  node: string,
  hosts: readonly string[],
): Pick<CertificateContent, 'dnsNames' | 'addresses' | 'uris'> {
  return {
    dnsNames: [node, ...hosts.filter((host) => isIP(host) === 0)],
    addresses: hosts.filter((host) => isIP(host) !== 0),
    uris: [`urn:kommander:node:${node}`],
  };
}

function newKeys(): { readonly publicKey: KeyObject; readonly privateKey: KeyObject } {
  return generateKeyPairSync('ec', { namedCurve: 'P-256' });
}

/** @throws INVALID_OPTION one of the two is missing, or they do not belong together */
async function readPair(directory: string, name: string): Promise<CertificateWithKey | undefined> {
  const files = {
    pem: path.join(directory, `${name}.pem`),
    key: path.join(directory, `${name}.key`),
  };
  const [hasPem, hasKey] = [existsSync(files.pem), existsSync(files.key)];
  if (!hasPem && !hasKey) return undefined;
  if (!hasPem || !hasKey) {
    const [existing, missing] = hasPem ? [files.pem, files.key] : [files.key, files.pem];
    throw invalid(
      'out',
      `${existing} exists without ${missing}: restore that file, or remove both`,
    );
  }
  let certificate: X509Certificate;
  let privateKey: KeyObject;
  try {
    certificate = new X509Certificate(decodePemFile(await readFile(files.pem)));
    privateKey = createPrivateKey(decodePemFile(await readFile(files.key)));
  } catch (error) {
    if (isSystemError(error)) throw error;
    throw invalid('out', `${files.pem} or ${files.key} is damaged: remove both`, error);
  }
  if (certificate.checkPrivateKey(privateKey)) return { certificate, privateKey, isReused: true };
  throw invalid('out', `${files.key} is not the key of ${files.pem}: remove both`);
}

async function writePair(
  directory: string,
  name: string,
  { privateKey, pem }: { readonly privateKey: KeyObject; readonly pem: string },
): Promise<CertificateWithKey> {
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' });
  const keyFile = path.join(directory, `${name}.key`);
  await writeNew(keyFile, key, 0o600);
  try {
    await writeNew(path.join(directory, `${name}.pem`), pem, 0o666);
  } catch (error) {
    // A key without a certificate would make the next attempt fail.
    await removePath(keyFile);
    throw error;
  }
  return { certificate: new X509Certificate(pem), privateKey, isReused: false };
}

/** Writes a new file: all of it, or nothing when the disk is full. */
async function writeNew(file: string, text: string | Buffer, mode: number): Promise<void> {
  const handle = await open(file, 'wx', mode);
  try {
    await handle.writeFile(text);
  } catch (error) {
    await removePath(file);
    throw error;
  } finally {
    await handle.close();
  }
}

async function namesIn(directory: string): Promise<readonly string[]> {
  const files = await readdir(directory);
  return files.filter((file) => file.endsWith('.pem')).map((file) => file.slice(0, -4));
}

function describeCertificate(
  name: string,
  { certificate, isReused: isKept }: CertificateWithKey,
): DirectoryCertificate {
  return { name, isKept, notAfter: certificate.validToDate };
}

function validateOrder({ nodes, hosts, days }: CertificateOrder): void {
  if (nodes.length === 0) throw invalid('nodes', 'names no node');
  for (const node of nodes) {
    if (!isNodeId(node)) throw invalid('nodes', `"${node}" is not a node id: ${nodeIdRule}`);
    if (node === 'ca' || node === 'client') {
      throw invalid(
        'nodes',
        `${node}.pem is the name of another file here: give the node another id`,
      );
    }
  }
  for (const host of hosts) {
    if (!isHost(host)) throw invalid('hosts', `"${host}" is not a host name or IP address`);
  }
  if (days !== undefined && !(Number.isSafeInteger(days) && days >= 1 && days <= daysMax)) {
    throw invalid('days', `${days} is not a whole number between 1 and ${daysMax}`);
  }
}

function isHost(text: string): boolean {
  const label = '[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?';
  // A name that ends in a number can only be an address.
  const hostName = new RegExp(String.raw`^(?:${label}\.)*(?!\d+$)${label}$`);
  return (isIP(text) !== 0 && !text.includes('%')) || (text.length <= 253 && hostName.test(text));
}

function invalid(option: string, why: string, cause?: unknown): KommanderError {
  return usageError(`--${option}: ${why}`, { option }, cause);
}
