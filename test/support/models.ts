// Finds the models of the simulator: every file directly in `test/simulation/models` is one.

import { readdirSync } from 'node:fs';
import type { Model } from '../simulation/models/support/model.ts';

const folder = new URL('../simulation/models/', import.meta.url);

export const modelNames: readonly string[] = readdirSync(folder)
  .filter((file) => file.endsWith('.ts'))
  .map((file) => file.slice(0, -'.ts'.length));

export async function loadModel(name: string): Promise<Model> {
  const { model } = (await import(new URL(`${name}.ts`, folder).href)) as { model: Model };
  return model;
}
