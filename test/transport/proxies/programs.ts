// Real proxies on loopback, with the settings that docs/reference/process.md lists. Each listens at
// one port for each node.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

interface Route {
  readonly front: string;
  readonly back: string;
}

interface Program {
  readonly flags: (file: string, routes: readonly Route[]) => string[];
  /** The address `status` serves only the path `/mark`, which shows what is loaded. */
  readonly settings: (routes: readonly Route[], status: string, mark: number) => string;
  /** Traefik watches its file instead. */
  readonly reloadSignal?: NodeJS.Signals;
}

const programs: Readonly<Record<'nginx' | 'haproxy' | 'traefik', Program>> = {
  nginx: {
    flags: (file) => ['-p', path.dirname(file), '-c', file],
    reloadSignal: 'SIGHUP',
    settings: (routes, status, mark) => `
      daemon off; pid nginx.pid; error_log stderr crit; events {}
      http {
        access_log off;
        ${['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((kind) => `${kind}_temp_path temp;`).join(' ')}
        client_max_body_size 0;
        server { listen ${status}; location /${mark} { return 200; } }
        ${routes.map(({ front, back }) => `server { listen ${front} http2; location / { grpc_pass ${back}; } }`).join('\n')}
      }`,
  },
  haproxy: {
    flags: (file) => ['-W', '-q', '-f', file],
    reloadSignal: 'SIGUSR2',
    settings: (routes, status, mark) => `
      global
        maxconn 400
      defaults
        mode http
        http-reuse never
        timeout connect 5s
        timeout client 50s
        timeout server 50s
      frontend status
        bind ${status}
        http-request return status 200 if { path /${mark} }
      ${routes.map(({ front, back }, at) => `listen n${at}\n bind ${front} proto h2\n server node ${back} proto h2`).join('\n')}\n`,
  },
  traefik: {
    flags: (file, routes) => [
      '--global.checkNewVersion=false',
      '--global.sendAnonymousUsage=false',
      '--log.level=FATAL',
      '--ping.manualRouting=true',
      `--providers.file.filename=${file}`,
      ...routes.flatMap(({ front }, at) => [
        `--entryPoints.n${at}.address=${front}`,
        `--entryPoints.n${at}.transport.respondingTimeouts.readTimeout=0`,
        `--entryPoints.n${at}.transport.lifeCycle.graceTimeOut=1s`,
      ]),
    ],
    settings: (routes, _, mark) => `http:
      serversTransports:
        nodes: { forwardingTimeouts: { readIdleTimeout: 3s, pingTimeout: 3s } }
      routers:
        status: { entryPoints: [n${routes.length}], rule: 'Path("/${mark}")', service: ping@internal }
        ${routes.map((_, at) => `n${at}: { entryPoints: [n${at}], rule: 'Host("127.0.0.1")', service: n${at}-${mark} }`).join('\n        ')}
      services:
        ${routes.map(({ back }, at) => `n${at}-${mark}: { loadBalancer: { serversTransport: nodes, servers: [{ url: 'h2c://${back}' }] } }`).join('\n        ')}`,
  },
};

export function fileOf(name: string): string | undefined {
  const folders = [...(process.env.PATH ?? '').split(path.delimiter), '/usr/sbin'];
  return folders.map((folder) => path.join(folder, name)).find((file) => existsSync(file));
}

/** @returns the function that reloads the proxy */
export async function openProxy(
  t: TestContext,
  name: keyof typeof programs,
  { routes, status }: { readonly routes: readonly Route[]; readonly status: string },
): Promise<() => Promise<void>> {
  const { flags, settings, reloadSignal } = programs[name];
  const file = path.join(temporaryDirectory(t), 'settings.yml');
  const write = (mark: number): void => {
    writeFileSync(`${file}.new`, settings(routes, status, mark));
    renameSync(`${file}.new`, file);
  };
  write(1);
  const child = spawn(fileOf(name) ?? name, flags(file, [...routes, { front: status, back: '' }]), {
    stdio: 'inherit',
    env: {},
  });
  const exited = once(child, 'exit');
  t.after(async () => {
    child.kill();
    await exited;
  });
  const loaded = (mark: number): Promise<void> =>
    until(async () => {
      assert.equal(child.exitCode, null, `${name} has ended`);
      const answer = fetch(`http://${status}/${mark}`, { headers: { connection: 'close' } });
      return (await answer.catch(() => undefined))?.ok === true;
    }, 100);
  await loaded(1);
  return async () => {
    write(2);
    if (reloadSignal !== undefined) child.kill(reloadSignal);
    await loaded(2);
  };
}
