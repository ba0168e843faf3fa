// Loads and calls the frozen projects that the archives of releases contain.

import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { KommanderNode } from '../../../src/index.ts';
import type { AnyService } from '../../frozen/project.ts';
import { patient } from './openings.ts';

type Operation = (input: unknown, options: object) => Promise<unknown>;

/** The project imports `kommander`, which here stands for the sources. */
export async function loadProject<Frozen>(project: string, file = 'machines.ts'): Promise<Frozen> {
  const folder = join(project, 'node_modules/kommander');
  mkdirSync(folder, { recursive: true });
  for (const [entry, path] of Object.entries({ index: '.', sqlite: 'sqlite', frozen: 'frozen' })) {
    const source = new URL(`../../../src/${path}/index.ts`, import.meta.url).href;
    writeFileSync(join(folder, `${entry}.mjs`), `export * from ${JSON.stringify(source)};\n`);
  }
  const exports = { '.': './index.mjs', './*': './*.mjs' };
  writeFileSync(join(folder, 'package.json'), JSON.stringify({ exports }));
  return { ...((await import(pathToFileURL(join(project, file)).href)) as Frozen) };
}

/** Calls a command or a query of a service that has no types here. */
export function call(
  node: KommanderNode,
  service: AnyService,
  name: string,
  input?: unknown,
  options?: object,
): Promise<unknown> {
  const operation = Reflect.get(node.service(service), name) as Operation;
  return operation(input, { ...patient, ...options });
}

export function byId<Item extends { readonly id: string }>(items: readonly Item[]): Item[] {
  return items.toSorted((one, other) => (one.id < other.id ? -1 : 1));
}
