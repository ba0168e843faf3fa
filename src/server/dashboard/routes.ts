// Serves the files of src/dashboard, and tells the page what its token permits. The files hold nothing of the cluster and need no
// credentials. They are read at the first request, and then found by name: no path of a request reaches the disk.

import { readdir, readFile } from 'node:fs/promises';
import { stripTypeScriptTypes } from 'node:module';
import { extname } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { type Answer, jsonAnswer } from '../../transport/http/answers.ts';
import { parseQuery } from '../../transport/http/request-target.ts';
import type { RouteContext } from '../../transport/http/route-server.ts';
import type { HttpGuard } from '../http-guard.ts';

const mediaTypes: Readonly<Record<string, string>> = {
  '.html': 'text/html',
  '.css': 'text/css',
  '.js': 'text/javascript',
  '.svg': 'image/svg+xml',
};

const securityHeaders = {
  'content-security-policy': [
    ...['default-src', 'base-uri', 'form-action', 'frame-ancestors'].map(
      (name) => `${name} 'none'`,
    ),
    ...['script-src', 'style-src', 'img-src', 'connect-src'].map((name) => `${name} 'self'`),
    // The browser then takes markup only from the literal parts of templates.
    "require-trusted-types-for 'script'",
    'trusted-types lit-html',
  ].join('; '),
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'same-origin',
};

let files: Promise<ReadonlyMap<string, string>> | undefined;

export async function getDashboardFile({ captured }: RouteContext): Promise<Answer> {
  files ??= loadFiles().catch((error: unknown) => {
    files = undefined;
    throw error;
  });
  const name = captured || 'index.html';
  const [body, type] = [(await files).get(name), mediaTypes[extname(name)]];
  if (body !== undefined && type !== undefined)
    return {
      status: 200,
      body,
      headers: { 'content-type': `${type}; charset=utf-8`, ...securityHeaders },
    };
  const path = `/dashboard/${name}`;
  throw new KommanderError(`there is no such path: ${path}`, {
    code: 'ROUTE_NOT_FOUND',
    details: { path },
  });
}

export function getAccess({ query, headers }: RouteContext, guard: HttpGuard): Answer {
  parseQuery(query, []);
  return jsonAnswer(200, { access: guard.accessOf(headers) });
}

async function loadFiles(): Promise<ReadonlyMap<string, string>> {
  const folder = new URL('../../dashboard/', import.meta.url);
  const textAt = (path: string, base: URL | string = folder): Promise<string> =>
    readFile(new URL(path, base), 'utf8');
  // Node.js resolves the package to its build for servers, in a folder beside the one for browsers.
  const found = new Map([
    ['lit-html.js', await textAt('../lit-html.js', import.meta.resolve('lit-html'))],
  ]);
  for (const name of await readdir(new URL('assets', folder)))
    found.set(name, await textAt(`assets/${name}`));
  const ending = extname(import.meta.filename);
  for (const name of await readdir(folder)) {
    if (!name.endsWith(ending)) continue;
    const source = await textAt(name);
    const code =
      ending === '.ts' ? stripTypeScriptTypes(source).replaceAll(".ts';", ".js';") : source;
    found.set(name.replace(ending, '.js'), code.replace(/(?<=from .)lit-html/, './lit-html.js'));
  }
  return found;
}
