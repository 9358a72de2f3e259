import { createHash } from 'node:crypto';
import { readdir, readFile } from 'node:fs/promises';
import { extname } from 'node:path';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { DashboardFile } from '../dashboard-routes.js';

const CONTENT_TYPES: Readonly<Record<string, string>> = {
  '.html': 'text/html; charset=utf-8',
  '.js': 'text/javascript; charset=utf-8',
  '.css': 'text/css; charset=utf-8',
  '.svg': 'image/svg+xml',
};

/** This file is four folders below `dist`, both as dist/src/admin/api/io and inside dist/bundle/src/program/cli. */
const FOLDER = new URL('../../../../bundle/dashboard/', import.meta.url);

let files: Promise<ReadonlyMap<string, DashboardFile>> | undefined;

/** Reads all built files at the first call. Requests then choose among them by name, and never name a path. */
export function dashboardFiles(): Promise<ReadonlyMap<string, DashboardFile>> {
  files ??= readFiles().catch(error => {
    files = undefined;
    throw error;
  });
  return files;
}

async function readFiles(): Promise<ReadonlyMap<string, DashboardFile>> {
  const found = new Map<string, DashboardFile>();
  for (const name of await readdir(FOLDER)) {
    const bytes = await readFile(new URL(name, FOLDER));
    found.set(name, {
      contentType: CONTENT_TYPES[extname(name)] ?? 'text/plain; charset=utf-8',
      bytes,
      gzipped: await promisify(gzip)(bytes),
      etag: `W/"${createHash('sha256').update(bytes).digest('base64url')}"`,
    });
  }
  return found;
}
