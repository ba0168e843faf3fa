// Loaded with `--import`: this process runs with the seeded bug that KOMMANDER_SEEDED_BUG names.
// The files stay as they are: the changed text is what Node reads.

import { registerHooks } from 'node:module';
import path from 'node:path';
import process from 'node:process';
import { pathToFileURL } from 'node:url';
import { must } from '../../src/base/assert.ts';
import { seededBugs } from './catalogue.ts';
import { readSources, seeded } from './places.ts';

const root = path.dirname(path.dirname(import.meta.dirname));
const name = process.env.KOMMANDER_SEEDED_BUG;
const bug = must(
  seededBugs.find(({ id }) => id === name),
  `KOMMANDER_SEEDED_BUG names a seeded bug: ${name}`,
);
const changed = new Map(
  [...seeded(bug, readSources(root))].map(([file, text]) => [
    pathToFileURL(path.join(root, file)).href,
    text,
  ]),
);

registerHooks({
  load(url, context, nextLoad) {
    const loaded = nextLoad(url, context);
    const source = changed.get(url);
    return source === undefined ? loaded : { ...loaded, source };
  },
});
