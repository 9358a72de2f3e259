import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import type { Config } from '../../../broker/config/config.js';
import { LIMITS } from '../../../broker/config/limits.js';
import { accessFile } from '../../../common/base/io/file-access.js';
import { TIME_SCALE, TIME_SCALE_VARIABLE } from '../../../common/base/io/time-scale.js';
import { within } from '../../../common/base/io/timeout.js';
import { fileVersion } from '../../../common/base/io/watched-file.js';
import { withHome } from '../../../common/base/io/written-file.js';
import type { Setting } from './contacts.js';

/** These limits are chosen to fit a machine, so they may differ between nodes. */
const MACHINE_LIMITS = /^(connectionsMax$|connectRate|connectedQueues|topicCache|auth)/;

/** A digest has this many hexadecimal digits. They are the first that `sha256sum` prints. */
const DIGEST_DIGITS = 12;
const READ_MS_MAX = 300;

/** The settings that should be the same on all nodes, for the doctor to compare (ops/members/settings-doctor.ts). */
export class CommonSettings {
  private readonly config: Config;
  private readonly files = new Map<string, DescribedFile>();

  constructor(config: Config) {
    this.config = config;
  }

  async read(): Promise<Setting[]> {
    const { limits, auth, services } = this.config;
    // An optional limit has no key unless it is set.
    const unset = Object.fromEntries(Object.keys(LIMITS).map(name => [name, undefined]));
    const values: [string, unknown][] = Object.entries({ ...unset, ...limits })
      .filter(([name]) => !MACHINE_LIMITS.test(name))
      .map(([name, value]) => [`limits.${name}`, value]);
    values.push([TIME_SCALE_VARIABLE, TIME_SCALE]);
    // A node without clients controls no access.
    if (services.mqtt.enabled)
      values.push(
        ['auth.anonymous', auth.anonymous],
        ['auth.widerSubscriptions', auth.widerSubscriptions],
        ['auth.passwordFile', auth.passwordFile && (await this.describe(auth.passwordFile))],
        ['auth.aclFile', auth.aclFile && (await this.describe(auth.aclFile))],
        ['auth.login', await this.describeLinks(auth.login)],
        ['auth.rights', await this.describeLinks(auth.rights)],
      );
    return values.map(([key, value]) => ({ key, value: String(value ?? 'not set') }));
  }

  /** Names the kinds of a chain's links and describes their lists of users and rules. Other keys may be secrets. */
  private async describeLinks(
    links: readonly { kind: string; file?: string }[],
  ): Promise<string | undefined> {
    const texts = links.map(async ({ kind, file }) =>
      file === undefined ? kind : await this.describe(withHome(file)),
    );
    return links.length === 0 ? undefined : (await Promise.all(texts)).join(', ');
  }

  /** Describes a file by its contents, because its path may differ between machines. */
  private describe(path: string): Promise<string> {
    const file = this.files.getOrInsertComputed(path, () => new DescribedFile(path));
    return file.describe();
  }
}

/** Computes the digest of a file whenever it has changed. */
class DescribedFile {
  private readonly path: string;
  private version: string | undefined;
  private text: string | undefined;
  private reading: Promise<string> | undefined;

  constructor(path: string) {
    this.path = path;
  }

  /** Returns the previous description if the file system hangs, because the node's whole report waits for this. */
  describe(): Promise<string> {
    this.reading ??= this.read().finally(() => (this.reading = undefined));
    const { reading, text } = this;
    return text === undefined ? reading : within(READ_MS_MAX, reading, text);
  }

  private async read(): Promise<string> {
    const { path } = this;
    try {
      const version = await fileVersion(path);
      if (version !== this.version)
        this.text = `a file with SHA-256 ${await accessFile(path, () => digestOf(path))}`;
      this.version = version;
    } catch {
      [this.text, this.version] = ['unreadable', undefined];
    }
    return this.text!;
  }
}

async function digestOf(path: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const piece of createReadStream(path)) hash.update(piece);
  return hash.digest('hex').slice(0, DIGEST_DIGITS);
}
