// The peers of a node that is being repaired, over their HTTP API: their identity, which entries they can provide, and
// the entries themselves, which are checked by their checksums.

import * as v from 'valibot';
import { MalformedBytesError } from '../../base/bytes.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { httpStatusOf } from '../../base/http-errors.ts';
import { decodeRun, readRunHeader } from '../../ports/run.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import { nodeUrl } from '../input/urls.ts';
import {
  bytesOf,
  type Credentials,
  credentialAdvice,
  type HttpReply,
  send,
} from '../remote/http-client.ts';

/** Timeout of a request in milliseconds. */
const requestMsMax = 30_000;
/** Maximum size of an answer: enough for the largest possible entry, and for the status of all partitions. */
const answerBytesMax = 67_108_864;

/** A running peer. It can provide the entries above `compactedIndex`, up to `lastApplied`. */
export interface LogPeer {
  readonly url: string;
  /** Credentials for its API. */
  readonly credentials: Credentials;
  readonly nodeId: NodeId;
  readonly clusterId: string;
  readonly partitions: ReadonlyMap<
    PartitionId,
    { readonly compactedIndex: LogIndex; readonly lastApplied: LogIndex }
  >;
}

const statusSchema = v.object({
  node: v.string(),
  clusterId: v.string(),
  partitions: v.array(
    v.object({ partition: v.number(), compactedIndex: v.number(), lastApplied: v.number() }),
  ),
});

/**
 * Parses a comma-separated list of URLs.
 *
 * @throws INVALID_OPTION
 */
export function parsePeerUrls(list: string): string[] {
  return list.split(',').map((given) => {
    const text = given.trim();
    if (/^https?:\/\//i.test(text) && URL.canParse(text)) return nodeUrl(text, '--from');
    throw new KommanderError(
      `--from: "${text}" is not a URL of a node's HTTP API, such as http://127.0.0.1:7101`,
      { code: 'INVALID_OPTION', details: { option: 'from', value: text } },
    );
  });
}

/** @throws TRANSPORT_FAILED it does not answer, or the answer is not that of a node */
export async function askPeer(url: string, credentials: Credentials): Promise<LogPeer> {
  const { bytes } = await get(`${url}/v1/status`, credentials);
  const parsed = v.safeParse(statusSchema, jsonOf(bytes));
  if (!parsed.success) throw noAnswer(url, 'its status is not that of a node');
  const { node, clusterId, partitions } = parsed.output;
  return {
    url,
    credentials,
    nodeId: node,
    clusterId,
    partitions: new Map(partitions.map(({ partition, ...positions }) => [partition, positions])),
  };
}

/**
 * Fetches entries `range.from … range.last` of a partition in contiguous parts, and checks their checksums.
 *
 * @throws TRANSPORT_FAILED the peer does not answer, belongs to another cluster, or sends damaged data
 */
export async function* fetchEntries(
  peer: LogPeer,
  partitionId: PartitionId,
  range: { readonly from: LogIndex; readonly last: LogIndex },
): AsyncGenerator<readonly Entry[]> {
  let from = range.from;
  while (from <= range.last) {
    const path = `/v1/partitions/${partitionId}/log?from=${from}&end=${range.last + 1}`;
    const { headers, bytes } = await get(peer.url + path, peer.credentials);
    if (headers['kommander-cluster'] !== peer.clusterId)
      throw noAnswer(peer.url, 'it belongs to another cluster now');
    const entries = entriesOf(peer.url, bytes);
    for (const entry of entries) {
      if (entry.index !== from || from > range.last)
        throw noAnswer(peer.url, `it sent entry ${entry.index} in place of ${from}`);
      from += 1;
    }
    if (entries.length === 0) throw noAnswer(peer.url, `it sent nothing of entry ${from}`);
    yield entries;
  }
}

function entriesOf(url: string, bytes: Uint8Array): Entry[] {
  try {
    const entries: Entry[] = [];
    for (let at = 0; at < bytes.byteLength; ) {
      const { totalBytes } = readRunHeader(bytes.subarray(at));
      for (const entry of decodeRun(bytes.slice(at, at + totalBytes))) entries.push(entry);
      at += totalBytes;
    }
    return entries;
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw noAnswer(url, `its entries arrived damaged: ${error.message}`);
  }
}

function jsonOf(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder().decode(bytes));
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    return undefined;
  }
}

/** The whole answer. The connection may be lost in the middle of it. */
async function get(
  url: string,
  credentials: Credentials,
): Promise<{ readonly headers: HttpReply['headers']; readonly bytes: Uint8Array<ArrayBuffer> }> {
  let reply: HttpReply;
  let bytes: Uint8Array<ArrayBuffer>;
  try {
    reply = await send(url, { signal: AbortSignal.timeout(requestMsMax), credentials });
    bytes = await bytesOf(reply, answerBytesMax);
  } catch (error) {
    const isUnanswered = isKommanderError(error) && error.cause !== undefined;
    const cause = isUnanswered ? error.cause : error;
    throw noAnswer(url, cause instanceof Error ? cause.message : String(cause));
  }
  if (reply.status === 200) return { headers: reply.headers, bytes };
  const text = new TextDecoder().decode(bytes.subarray(0, 500));
  if (reply.status !== httpStatusOf.NOT_AUTHENTICATED)
    throw noAnswer(url, `status ${reply.status}: ${text}`);
  const { details } = (jsonOf(bytes) ?? {}) as { readonly details?: { readonly reason?: unknown } };
  throw noAnswer(url, credentialAdvice(details?.reason, credentials));
}

function noAnswer(url: string, reason: string): KommanderError {
  return new KommanderError(`the peer ${url} does not answer as expected: ${reason}`, {
    code: 'TRANSPORT_FAILED',
    details: { url },
  });
}
