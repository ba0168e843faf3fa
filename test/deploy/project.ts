// Makes examples/blog a project of its own, as its README says, and builds its image.

import assert from 'node:assert/strict';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { buildImage, type Image } from './image.ts';
import { folder, guideCommands, projectRoot, run, shell } from './programs.ts';

/** @param packed the folder with the packed and the unpacked package */
export async function buildProject(packed: string, base: Image): Promise<Image> {
  cpSync(`${packed}/package/examples/blog`, 'app', { recursive: true });
  const packages = ['hono', '@hono/node-server', 'drizzle-orm', 'valibot'].map(pinned);
  const [copying = ''] = guideCommands('Build your image').split('\n');
  await shell(`cd app; cp ${packed}/kommander-*.tgz .
    npm init -y; npm pkg set type=module
    npm install --no-audit --no-fund ./kommander-*.tgz ${packages.join(' ')}
    npm install --no-audit --no-fund --save-dev ${pinned('esbuild')}
    npx kommander freeze blog.ts --migrations drizzle
    ${copying}`);
  const local = ['.env', 'data/a/log', 'deploy/tokens', 'certs/a.key'];
  for (const file of local)
    writeFileSync(path.join(folder(`app/${path.dirname(file)}`), path.basename(file)), '');
  const image = await buildImage('app', 'Dockerfile', { kommander: base });
  for (const file of local)
    assert.ok(!existsSync(`${image.root}/app/${file}`), `the image has ${file}`);
  await run('chmod', '-R', 'a+rX', 'app');
  return image;
}

/** With the version that the other tests use. */
function pinned(name: string): string {
  const versions = ['package.json', 'tools/package.json'].map((file) => {
    const { dependencies, devDependencies } = JSON.parse(
      readFileSync(path.join(projectRoot, file), 'utf8'),
    ) as Record<string, Record<string, string> | undefined>;
    return dependencies?.[name] ?? devDependencies?.[name];
  });
  return `${name}@${versions.find(Boolean)}`;
}
