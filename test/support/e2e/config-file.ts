/** A broker that reads a YAML file, which the test can rewrite and reload. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { stringify } from 'yaml';
import { ApiClient } from './api-client.js';
import { Broker, type Settings } from './broker.js';
import { cutAllClients } from './client/client.js';
import { usualShape } from './shapes.js';

export class FileBroker extends Broker {
  readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-file-'));
  readonly api = new ApiClient(this);

  constructor(set: Settings = {}) {
    super({ set, shape: usualShape(2) });
    onTestFinished(async ({ task }) => {
      cutAllClients();
      const exit = await this.stop();
      if (task.result?.state === 'fail') console.error(this.log());
      this.removeFiles();
      rmSync(this.folder, { recursive: true });
      expect(exit).toEqual({ code: 0, signal: null });
    });
  }

  /** Leaves the listeners to the file. */
  override settings(): Settings {
    return Object.fromEntries(
      Object.entries(super.settings()).filter(([key]) => !key.startsWith('listeners.')),
    );
  }

  override startArguments(): string[] {
    return [...super.startArguments(), '--config', join(this.folder, 'shoalmq.yaml')];
  }

  /** Writes a file beside the configuration, and returns its path. */
  file(name: string, text: string): string {
    writeFileSync(join(this.folder, name), text);
    return join(this.folder, name);
  }

  write(config: object | string): this {
    this.file('shoalmq.yaml', typeof config === 'string' ? config : stringify(config));
    return this;
  }

  reload(config: object | string) {
    return this.write(config).api.send('POST /api/v1/config/reload');
  }
}

/** Returns the target of a port on loopback, or of a Unix socket. */
export function at(where: number | string) {
  const port = typeof where === 'number' ? where : 1;
  return { host: typeof where === 'string' ? where : '127.0.0.1', ports: { tcp: port, tls: port, ws: port } };
}

/** Returns lines of a password file in which each user's password is `pw`. */
export function passwordsOf(...users: string[]): string {
  return users.map(user => `${user}:${HASH}\n`).join('');
}

const HASH =
  '$7$101$c2FsdHNhbHRzYWx0$LLKkEbEE6A0ZzBgDD1a8DxtZgwjUsWayIyP80udI8/oy/V5JrBisQZnPkSqa7DTcD2GFAT9Bqc/9Z8XDXv/2PA==';
