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
const recipe = { compose, kubernetes, systemd }[name as 'compose' | 'kubernetes' | 'systemd'];
const image = imageIn('image');
process.env.PATH = `${image.root}/usr/local/bin:${process.env.PATH}`;
if (subject === undefined) await recipe.check(image);
// Under systemd, the image only stands in for the global installation.
else await recipe.checkWithBlog(recipe === systemd ? image : imageIn('project'));
// Servers and containers end with the process namespace.
process.exit(0);
