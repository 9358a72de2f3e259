import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, it } from 'vitest';

const imports = new Map<string, string[]>();

function importsOf(path: string): string[] {
  if (!imports.has(path))
    imports.set(
      path,
      [...readFileSync(path, 'utf8').matchAll(/^import [^"]*"([^"]+)";$/gm)].map(([, from]) => from),
    );
  return imports.get(path)!;
}

/** Returns the packages that a file of the bundle loads at once. */
function packagesOf(path: string, seen = new Set([path])): string[] {
  return importsOf(path).flatMap(from => {
    if (!from.startsWith('.')) return from;
    const file = join(dirname(path), from);
    return seen.has(file) ? [] : packagesOf(file, seen.add(file));
  });
}

it.each(['src/program/cli', 'src/program/embed', 'workers'])(
  'loads the protobuf library in the bundle of %s only to decode Sparkplug',
  name => {
    const folder = join('dist/bundle', name);
    const files = readdirSync(folder).filter(file => file.endsWith('.js'));
    const loaders = files.filter(file => packagesOf(join(folder, file)).includes('protobufjs'));
    expect(loaders).not.toEqual([]);
    expect(loaders.filter(file => !/^sparkplug-(trace|view|decoder)/.test(file))).toEqual([]);
  },
);
