// Serves the files of src/dashboard, and tells the page what its token permits. The files hold
// nothing of the cluster and need no credentials. They are read at the first request, and then
// found by name: no path of a request reaches the disk.

import { readdir, readFile } from 'node:fs/promises';
import nodeModule from 'node:module';
import { basename, extname } from 'node:path';
import { KommanderError } from '../../base/errors.ts';
import { type Answer, jsonAnswer, parseQuery, type RouteContext } from '../../net/index.ts';
import type { HttpContext } from '../group.ts';

const mediaTypes: Readonly<Record<string, string>> = {
  '.html': 'text/html',
  '.css': 'text/css',
  '.js': 'text/javascript',
  '.svg': 'image/svg+xml',
};

const libraryFiles = [
  'lit-html',
  'directive',
  'directive-helpers',
  'directives/guard',
  'directives/repeat',
];

/** The modules outside of its folder that the dashboard imports. They import nothing themselves. */
const sharedModules = ['../base/shell-word'];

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

export function getAccess({ query, caller: { access } }: HttpContext): Answer {
  parseQuery(query, []);
  return jsonAnswer(
    200,
    typeof access === 'string' ? { access } : { access: 'prefixes', ...access },
  );
}

async function loadFiles(): Promise<ReadonlyMap<string, string>> {
  const folder = new URL('../../dashboard/', import.meta.url);
  const textAt = (path: string, base: URL | string = folder): Promise<string> =>
    readFile(new URL(path, base), 'utf8');
  const found = new Map<string, string>();
  for (const name of libraryFiles) {
    // Node.js resolves the package to its build for servers, one folder below that for browsers.
    const code = await textAt(`../${name}.js`, import.meta.resolve('lit-html'));
    found.set(`${basename(name)}.js`, withFlatImports(code));
  }
  for (const name of await readdir(new URL('assets', folder)))
    found.set(name, await textAt(`assets/${name}`));
  const ending = extname(import.meta.filename);
  const ownNames = await readdir(folder, { recursive: true });
  for (const name of [...ownNames, ...sharedModules.map((path) => path + ending)]) {
    if (!name.endsWith(ending)) continue;
    const source = await textAt(name);
    // Not imported by its name: Bun lacks the function, and only the sources need it.
    const code = ending === '.ts' ? nodeModule.stripTypeScriptTypes(source) : source;
    found.set(`${basename(name, ending)}.js`, withFlatImports(code));
  }
  return found;
}

/** All modules are served from one folder, so no two may have one name. It ends with `.js`. */
function withFlatImports(code: string): string {
  return code.replaceAll(
    /\} ?from ?["'](?:[\w.-]+\/)*([\w-]+)(?:\.[jt]s)?["']/g,
    '} from "./$1.js"',
  );
}
