// Checks one recipe, in the namespaces and the empty directory that scripts/deployments.ts has made
// for it.

import { readFileSync } from 'node:fs';
import { check as compose } from './compose.ts';
import type { Image } from './image.ts';
import { check as kubernetes } from './kubernetes.ts';
import { check as systemd } from './systemd.ts';

const checks = { compose, kubernetes, systemd };
const image = JSON.parse(readFileSync('../image.json', 'utf8')) as Image;
process.env.PATH = `${image.root}/usr/local/bin:${process.env.PATH}`;
await checks[process.argv[2] as keyof typeof checks](image);
// Servers and containers end with the process namespace.
process.exit(0);
