// Serves the files of src/dashboard, and tells the page what its token permits. The files hold
// nothing of the cluster and need no credentials. They are loaded at the first request, and then
// found by name: no path of a request reaches the disk.

import { extname } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { type HttpAnswer, jsonAnswer, parseQuery, type RouteContext } from '../../net/index.ts';
import type { HttpContext } from '../group.ts';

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

export async function getDashboardFile({ captured }: RouteContext): Promise<HttpAnswer> {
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

export function getAccess({ query, caller: { access } }: HttpContext): HttpAnswer {
  parseQuery(query, []);
  return jsonAnswer(
    200,
    typeof access === 'string' ? { access } : { access: 'prefixes', ...access },
  );
}

async function loadFiles(): Promise<ReadonlyMap<string, string>> {
  return (await import('./dashboard-files.ts')).dashboardFiles();
}
