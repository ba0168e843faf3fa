// Checks one recipe, in the namespaces and the empty directory that scripts/deployments.ts has made
// for it.

import { readFileSync } from 'node:fs';
import * as compose from './compose.ts';
import type { Image } from './image.ts';
import * as kubernetes from './kubernetes.ts';
import * as systemd from './systemd.ts';

const imageIn = (name: string): Image =>
  JSON.parse(readFileSync(`../${name}.json`, 'utf8')) as Image;

const [name, subject] = (process.argv[2] ?? '').split('-');
const recipes = {
  compose: { check: compose.check, checkWithBlog: compose.checkWithBlog },
  kubernetes: { check: kubernetes.check, checkWithBlog: kubernetes.checkWithBlog },
  systemd: { check: systemd.check, checkWithBlog: systemd.checkWithBlog },
};
const recipe = recipes[name as keyof typeof recipes];
const image = imageIn('image');
process.env.PATH = `${image.root}/usr/local/bin:${process.env.PATH}`;
if (subject === undefined) await recipe.check(image);
// Under systemd, the image only stands in for the global installation.
else await recipe.checkWithBlog(name === 'systemd' ? image : imageIn('project'));
// Servers and containers end with the process namespace.
process.exit(0);
