// Client commands for a running server: status and transfer, and what they share with the commands for keys
// (`key-commands.ts`) and members (`members-commands.ts`). They use the HTTP API and print its errors unchanged.

import type { Command } from 'commander';
import { FreeKommanderError, isKommanderError, KommanderError } from '../base/errors.ts';
import { errorIn } from '../client/answers.ts';
import { partitionCountMax, partitionIn, valueIn } from './command-arguments.ts';
import {
  addCredentialOptions,
  bytesOf,
  type CredentialFlags,
  credentialAdvice,
  credentialsOf,
  type HttpReply,
  send,
} from './http-client.ts';
import { integer } from './option-values.ts';
import { print } from './output.ts';
import { alignedLines } from './table.ts';
import { defaultUrl, nodeUrl } from './urls.ts';

/** Milliseconds until a request is abandoned: longer than any wait inside the server. */
const requestMsMax = 30_000;
/** Bytes of one answer: enough for the status of the largest number of partitions. */
const answerBytesMax = 67_108_864;

/** Which node is asked, and with which credentials. */
export interface Target extends CredentialFlags {
  readonly http: string;
}

/** Adds the commands to the program. */
export function addClientCommands(program: Command): void {
  addCommand(program, 'status', 'show a node and its partitions')
    .option('--json', 'as JSON')
    .option('--from <PARTITION>', 'only partitions from this one on')
    .option('--limit <N>', 'at most this many partitions')
    .action(async (options: Target & PageFlags & { json?: true }) => {
      const text = await textOf(options, `/v1/status${pageQuery(options)}`);
      print(options.json ? text : statusTable(JSON.parse(text) as StatusJson));
    });

  addCommand(program, 'transfer', 'move the leadership of a partition to another node')
    .argument('<PARTITION>')
    .argument('<NODE>')
    .action(async (partition: string, to: string, options: Target) => {
      const path = `/v1/partitions/${partitionIn(partition)}/transfer`;
      const init = { method: 'POST', body: JSON.stringify({ to }) };
      print(await textOf(options, path, init));
    });
}

interface PageFlags {
  readonly from?: string;
  readonly limit?: string;
}

/** Empty without the flags: earlier versions refuse the parameters. */
function pageQuery({ from, limit }: PageFlags): string {
  const query = new URLSearchParams();
  const count = integer('N', 0, partitionCountMax);
  if (from !== undefined) query.set('from', `${partitionIn(from, '--from')}`);
  if (limit !== undefined) query.set('limit', `${valueIn('--limit', limit, count)}`);
  return query.size === 0 ? '' : `?${query.toString()}`;
}

export function addCommand(program: Command, name: string, description: string): Command {
  const command = program
    .command(name)
    .description(description)
    .option('--http <URL>', 'any node of the cluster', defaultUrl);
  return addCredentialOptions(command);
}

interface RequestInput {
  readonly method?: string;
  readonly body?: string | Uint8Array;
  /** Default: aborts after 30 seconds. */
  readonly signal?: AbortSignal;
}

/** @throws KommanderError the server's error, or TRANSPORT_FAILED / OUTCOME_UNKNOWN when there is no answer */
export async function request(
  target: Target,
  path: string,
  init: RequestInput = {},
): Promise<HttpReply> {
  const url = nodeUrl(target.http, 'http');
  const credentials = credentialsOf(target);
  const signal = init.signal ?? AbortSignal.timeout(requestMsMax);
  const reply = await send(url + path, { ...init, signal, credentials });
  if (reply.status >= 200 && reply.status < 300) return reply;
  const error = await failureOf(url, reply);
  if (error.code !== 'NOT_AUTHENTICATED') throw error;
  const { code, details } = error;
  const advice = credentialAdvice(details.reason, credentials);
  throw new FreeKommanderError(`${url} did nothing: ${advice}`, { code, details });
}

/** Like `request`, with the whole answer. */
export async function answerOf(
  target: Target,
  path: string,
  init?: RequestInput,
): Promise<Uint8Array> {
  const reply = await request(target, path, init);
  try {
    return await bytesOf(reply, answerBytesMax);
  } catch (cause) {
    throw cutShort(target.http, cause);
  }
}

export async function textOf(target: Target, path: string, init?: RequestInput): Promise<string> {
  return new TextDecoder().decode(await answerOf(target, path, init));
}

/** Gets JSON from a route that earlier versions lack, or posts `body` to it. @throws as `request` */
export async function callRoute<Json>(
  target: Target,
  path: string,
  { body, ...init }: { readonly body?: object; readonly signal?: AbortSignal } = {},
): Promise<Json> {
  try {
    const post = body && { method: 'POST', body: JSON.stringify(body) };
    return JSON.parse(await textOf(target, path, { ...init, ...post })) as Json;
  } catch (error) {
    const isUnknown =
      isKommanderError(error, 'METHOD_NOT_ALLOWED') || isKommanderError(error, 'ROUTE_NOT_FOUND');
    if (!isUnknown) throw error;
    throw new FreeKommanderError(
      `the node at ${target.http} runs an earlier version, which cannot do this: upgrade it and all other nodes first`,
      { code: error.code },
    );
  }
}

async function failureOf(url: string, reply: HttpReply): Promise<KommanderError> {
  try {
    return errorIn(url, reply.status, (await bytesOf(reply, answerBytesMax)).toString());
  } catch (error) {
    return cutShort(url, error);
  }
}

function cutShort(url: string, cause: unknown): KommanderError {
  return new KommanderError(`the answer of ${url} ended before it was complete`, {
    code: 'OUTCOME_UNKNOWN',
    cause,
  });
}

interface StatusJson {
  readonly node: string;
  readonly clusterId: string;
  readonly state: string;
  readonly roster: readonly {
    node: string;
    endpoint: string | null;
    reachable: boolean;
    phase?: string;
  }[];
  readonly partitions: readonly Readonly<Record<string, string | number | boolean | null>>[];
  /** Missing in the answers of released nodes. */
  readonly failure?: string | null;
  readonly nextPartition?: number | null;
  readonly diskFull: boolean;
}

function statusTable(status: StatusJson): string {
  const columns = [
    'partition',
    'role',
    'term',
    'leader',
    'commitIndex',
    'lastApplied',
    'lastIndex',
  ];
  const rows = status.partitions
    .map((each): typeof each =>
      each.hasReplica === false ? { partition: `${each.partition}`, role: 'none' } : each,
    )
    .map((each) => columns.map((name) => String(each[name] ?? '-')));
  const roster = status.roster.map(
    ({ node, endpoint, reachable, phase = 'member' }) =>
      `${node}=${endpoint ?? '?'}${phase === 'member' ? '' : ` (${phase})`}${reachable ? '' : ' (unreachable)'}`,
  );
  const stopped = status.partitions.filter(({ stopped: why }) => typeof why === 'string');
  return [
    `node ${status.node} is ${status.state}, cluster ${status.clusterId}`,
    ...(typeof status.failure === 'string' ? [status.failure] : []),
    `members: ${roster.join(', ')}`,
    ...(status.state === 'forming'
      ? ['the cluster forms when all first members are connected']
      : []),
    ...(status.diskFull ? ['the disk of its log store is full: it stores nothing new'] : []),
    ...alignedLines([columns, ...rows]),
    ...stopped.map(({ partition, stopped: why }) => `partition ${partition} stopped: ${why}`),
    ...(typeof status.nextPartition === 'number'
      ? [`more partitions follow: --from ${status.nextPartition}`]
      : []),
    '',
  ].join('\n');
}
