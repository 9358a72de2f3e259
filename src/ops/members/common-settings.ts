import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { TIME_SCALE, TIME_SCALE_VARIABLE } from '../../base/io/time-scale.js';
import { withHome } from '../../base/io/written-file.js';
import type { Config } from '../../config/config.js';
import type { Setting } from './contacts.js';

/** These limits are chosen to fit a machine, so they may differ between nodes. */
const MACHINE_LIMITS = /^(connectionsMax$|connectRate|connectedQueues|topicCache|auth)/;

/** A digest has this many hexadecimal digits. They are the first that `sha256sum` prints. */
const DIGEST_DIGITS = 12;

/** The settings that should be the same on all nodes, for the doctor to compare (ops/members/settings-doctor.ts). */
export class CommonSettings {
  private readonly config: Config;
  /** The digest of each access file, and the state of the file when it was computed. */
  private readonly digests = new Map<string, { readonly state: string; readonly digest: Promise<string> }>();

  constructor(config: Config) {
    this.config = config;
  }

  async read(): Promise<Setting[]> {
    const { limits, auth, services } = this.config;
    const values: [string, unknown][] = Object.entries(limits)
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
  private async describe(path: string): Promise<string> {
    try {
      const { mtimeMs, size, ino } = await stat(path);
      const state = `${mtimeMs} ${size} ${ino}`;
      if (this.digests.get(path)?.state !== state) this.digests.set(path, { state, digest: digestOf(path) });
      return `a file with SHA-256 ${await this.digests.get(path)!.digest}`;
    } catch {
      this.digests.delete(path);
      return 'unreadable';
    }
  }
}

async function digestOf(path: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const piece of createReadStream(path)) hash.update(piece);
  return hash.digest('hex').slice(0, DIGEST_DIGITS);
}
