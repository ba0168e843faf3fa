// The table of routes and its page.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { operatorRoutes } from '../http/operators/routes.ts';
import { serverGroups } from './api.ts';

test('the reference lists every route of the HTTP API, and no other', () => {
  const page = ['reference/http-api', 'reference/http-recipes', 'server/http-api']
    .map((name) => readFileSync(new URL(`../../docs/${name}.md`, import.meta.url), 'utf8'))
    .join('');
  const listed = [...page.matchAll(/^\| \[`([A-Z]+ [^`]+)`\]/gm)].map(([, request]) => request);
  assert.deepEqual(
    new Set(listed),
    new Set([operatorRoutes, ...serverGroups].flatMap(({ routes }) => Object.keys(routes))),
  );
});
