// Real servers of the S3 API on loopback, and a proxy that spoils their traffic. Where a server is
// not installed, its tests are skipped; KOMMANDER_S3=required makes that a failure.

import { type ChildProcess, spawn } from 'node:child_process';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer, type IncomingMessage, type RequestListener, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';
import { AwsClient } from 'aws4fetch';
import { freePorts } from './ports.ts';
import { until } from './until.ts';

export const s3Keys = { accessKeyId: 'test-access-key', secretAccessKey: 'test/secret+key' };
export const s3Region = 'eu-test-1';
export const s3Bucket = 'backups';

export interface Served extends AsyncDisposable {
  readonly endpoint: string;
}

/** Both have their update checks and their telemetry off, and listen on loopback alone. */
const commands = {
  minio: (directory: string, [port]: readonly number[]) => ({
    given: ['server', '--quiet', '--address', `127.0.0.1:${port}`, `${directory}/data`],
    env: {
      ...{ MINIO_UPDATE: 'off', MINIO_CALLHOME_ENABLE: 'off', MINIO_BROWSER: 'off' },
      ...{ MINIO_ROOT_USER: s3Keys.accessKeyId, MINIO_ROOT_PASSWORD: s3Keys.secretAccessKey },
      ...{ MINIO_SITE_REGION: s3Region, MINIO_CI_CD: 'on' },
    },
  }),
  weed: (directory: string, ports: readonly number[]) => ({
    given: [
      ...['server', `-dir=${directory}`, '-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-s3'],
      ...['-master.telemetry=false', '-s3.port.iceberg=0', '-master.volumeSizeLimitMB=64'],
      ...['-volume.max=32', '-master.electionTimeout=1s'],
      ...['s3', 'master', 'volume', 'filer'].flatMap((part, at) => [
        `-${part}.port=${ports[2 * at]}`,
        `-${part}.port.grpc=${ports[2 * at + 1]}`,
      ]),
      ...['s3', 'filer'].map((part) => `-${part}.localSocket=${directory}/${part}.sock`),
    ],
    env: { AWS_ACCESS_KEY_ID: s3Keys.accessKeyId, AWS_SECRET_ACCESS_KEY: s3Keys.secretAccessKey },
  }),
};

export type S3Command = keyof typeof commands;

/** Why the tests that need this server are skipped, or false. */
export function skipWithoutS3(command: S3Command): string | false {
  const folders = (process.env.PATH ?? '').split(path.delimiter);
  if (folders.some((folder) => existsSync(path.join(folder, command)))) return false;
  const reason = `${command} is not installed`;
  if (process.env.KOMMANDER_S3 === 'required') throw new Error(reason);
  return reason;
}

/** Starts a server that has the empty bucket `s3Bucket`. */
export async function startS3(command: S3Command): Promise<Served> {
  const directory = await mkdtemp(path.join(tmpdir(), 'kommander-s3-'));
  const ports = await freePorts(command === 'weed' ? 8 : 1);
  const { given, env } = commands[command](directory, ports);
  const child: ChildProcess = spawn(command, given, {
    cwd: directory,
    env: { PATH: process.env.PATH, HOME: directory, ...env },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let said = '';
  child.stderr?.on('data', (piece) => {
    said = `${said}${piece}`.slice(-2_000);
  });
  const exited = once(child, 'exit');
  const kill = (): void => void child.kill('SIGKILL');
  process.once('exit', kill);
  const stop = async (): Promise<void> => {
    process.off('exit', kill);
    kill();
    await exited;
    await rm(directory, { recursive: true, force: true });
  };
  const endpoint = `http://127.0.0.1:${ports[0]}`;
  const client = new AwsClient({ ...s3Keys, service: 's3', region: s3Region, retries: 0 });
  try {
    await until(async () => {
      if (child.exitCode !== null) throw new Error(`${command} has ended: ${said}`);
      const made = client.fetch(`${endpoint}/${s3Bucket}`, { method: 'PUT' });
      return (await made.catch(() => undefined))?.ok === true;
    }, 100);
  } catch (error) {
    await stop();
    throw error;
  }
  return { endpoint, [Symbol.asyncDispose]: stop };
}

/** Serves on loopback. */
export async function serveHttp(listener: RequestListener): Promise<Served> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    async [Symbol.asyncDispose]() {
      server.close().closeAllConnections();
      await once(server, 'close');
    },
  };
}

/** As much of S3 as a backup uses, for a test that must run on any machine. It checks no keys. */
export function simpleS3(
  answerWrite: (incoming: IncomingMessage, body: Buffer, isTaken: boolean) => number = (
    _,
    __,
    isTaken,
  ) => (isTaken ? 412 : 200),
): Promise<Served> {
  const objects = new Map<string, Buffer>();
  const answer = async (incoming: IncomingMessage): Promise<[number, (string | Buffer)?]> => {
    const { pathname, searchParams: query } = new URL(incoming.url ?? '', 'http://s3');
    const key = pathname.slice(s3Bucket.length + 2);
    const body = Buffer.concat(await incoming.toArray());
    if (incoming.method === 'PUT') {
      // As a real server does, it refuses a body that was spoilt on its way.
      const md5 = incoming.headers['content-md5'];
      if (md5 !== undefined && md5 !== hash('md5', body, 'base64'))
        return [400, '<Code>BadDigest</Code>'];
      const status = answerWrite(incoming, body, objects.has(key));
      if (status === 200) objects.set(key, body);
      return [status];
    }
    if (incoming.method === 'DELETE') return [objects.delete(key) ? 204 : 200];
    if (key !== '')
      return [objects.has(key) ? 200 : 404, objects.get(key) ?? '<Code>NoSuchKey</Code>'];
    const after = query.get('continuation-token') ?? query.get('start-after') ?? '';
    const keys = [...objects.keys()]
      .filter((each) => each.startsWith(query.get('prefix') ?? '') && each > after)
      .sort();
    const page = keys.slice(0, Number(query.get('max-keys')));
    const contents = page.map((each) => `<Contents><Key>${each}</Key></Contents>`).join('');
    const more = `<IsTruncated>${keys.length > page.length}</IsTruncated><NextContinuationToken>${page.at(-1)}</NextContinuationToken>`;
    return [200, `<ListBucketResult>${more}${contents}</ListBucketResult>`];
  };
  return serveHttp((incoming, outgoing) => {
    answer(incoming).then(
      ([status, body]) => outgoing.writeHead(status).end(body),
      () => outgoing.destroy(),
    );
  });
}

/** `lose` and `halve` spoil the answer, after the request has had its effect. */
export const proxyFaults = ['delay', 'busy', 'cut', 'lose', 'halve', 'flip'] as const;
export type ProxyFault = (typeof proxyFaults)[number];

/** @param faultOf what happens to a request; undefined for nothing */
export function faultyProxy(
  { endpoint }: Pick<Served, 'endpoint'>,
  faultOf: (request: IncomingMessage) => ProxyFault | undefined,
): Promise<Served> {
  return serveHttp((incoming, outgoing) => {
    const fault = faultOf(incoming);
    const relay = async (): Promise<unknown> => {
      if (fault === 'cut') return outgoing.destroy();
      if (fault === 'busy') return outgoing.writeHead(503).end('<Code>SlowDown</Code>');
      const body = Buffer.concat(await incoming.toArray());
      if (fault === 'flip' && body.byteLength > 0) body.writeUInt8(body.readUInt8(0) ^ 1);
      if (fault === 'delay') await sleep(30);
      const { method, url, headers } = incoming;
      const sent = request(endpoint, { method, path: url, headers, agent: false }).end(body);
      sent.on('error', () => {});
      const [answer] = (await once(sent, 'response')) as [IncomingMessage];
      const bytes = Buffer.concat(await answer.toArray());
      if (fault === 'lose') return outgoing.destroy();
      outgoing.writeHead(answer.statusCode ?? 502, answer.headers);
      if (fault !== 'halve') return outgoing.end(bytes);
      return outgoing.write(bytes.subarray(0, bytes.byteLength >> 1), () => outgoing.destroy());
    };
    relay().catch(() => outgoing.destroy());
  });
}
