// nginx with the lines that the manual shows, in front of nodes and of the server of a page.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { fencesOf, read } from '../../support/pages.ts';
import { freePorts } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

export const nginxFile: string | undefined = [
  ...(process.env.PATH ?? '').split(path.delimiter),
  '/usr/sbin',
]
  .map((folder) => path.join(folder, 'nginx'))
  .find((file) => existsSync(file));

interface Proxied {
  readonly nodeUrls: readonly string[];
  readonly siteUrl: string;
  readonly passesUpgrades: boolean;
}

/** @returns its URL */
export async function openNginx(t: TestContext, proxied: Proxied): Promise<string> {
  const directory = temporaryDirectory(t);
  const [port = 0] = await freePorts(1);
  const kinds = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'];
  const file = path.join(directory, 'nginx.conf');
  // One process, which keeps its user, and writes only to its directory.
  writeFileSync(
    file,
    `daemon off; master_process off; pid nginx.pid; error_log stderr crit;
    events {}
    http {
      access_log off;
      ${kinds.map((kind) => `${kind}_temp_path ${directory};`).join(' ')}
      ${linesOfManual(port, proxied)}
    }`,
  );
  assert.ok(nginxFile !== undefined);
  const child = spawn(nginxFile, ['-p', directory, '-c', file], { stdio: 'inherit' });
  const exited = once(child, 'exit');
  t.after(async () => {
    child.kill('SIGKILL');
    await exited;
  });
  const url = `http://127.0.0.1:${port}`;
  await until(async () => {
    assert.equal(child.exitCode, null, 'nginx has ended');
    return (await fetch(`${url}/kommander/healthz`).catch(() => undefined))?.ok === true;
  }, 50);
  return url;
}

function linesOfManual(port: number, { nodeUrls, siteUrl, passesUpgrades }: Proxied): string {
  const fences = fencesOf(read('docs/reference/websocket.md'));
  const lines = fences.find(({ language }) => language === 'nginx')?.text ?? '';
  const own = lines
    .replace(/127\.0\.0\.1:710(\d)/g, (_, number) => new URL(nodeUrls[number - 1] ?? '').host)
    .replace('listen 8080;', `listen 127.0.0.1:${port}; location / { proxy_pass ${siteUrl}; }`);
  return passesUpgrades ? own : own.replace(/proxy_set_header (?:Upgrade|Connection) .*/g, '');
}
