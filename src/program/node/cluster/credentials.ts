import { readClusterKeys, readTls } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import type { RpcHost } from '../../../cluster/rpc/io/rpc-host.js';
import type { UnderlayDriver } from '../../../cluster/underlay/io/driver.js';
import type { Log } from '../../../common/base/env.js';
import { WatchedFile } from '../../../common/base/io/watched-file.js';
import type { Scope } from '../../../common/base/scope.js';

export interface CredentialOptions {
  readonly config: Config;
  readonly log: Log;
  readonly driver: UnderlayDriver;
  readonly services: RpcHost;
  /** The cluster keys that the driver has. */
  readonly keys: readonly string[];
  /** Called when the links between the threads of nodes need the new keys or certificates too. */
  readonly renewed: () => void;
  readonly watchedFiles: WatchedFile[];
}

/** Watches the files of the cluster's keys and certificates until `scope` closes, and puts their changes in force. */
export async function watchCredentials(options: CredentialOptions, scope: Scope): Promise<void> {
  const { config, log, driver, services, renewed, watchedFiles } = options;
  let { keys } = options;
  const watch = async (files: readonly (string | undefined)[], renew: () => Promise<void>) => {
    watchedFiles.push(...(await WatchedFile.openGroup(files, renew, log, scope)));
  };
  await watch([config.cluster.keyFile, config.cluster.previousKeyFile], async () => {
    const read = await readClusterKeys(config);
    if (read.join('\n') === keys.join('\n')) return;
    driver.renewKeys(read);
    keys = read;
    renewed();
  });
  await watch(Object.values(config.cluster.tls), async () =>
    driver.renewTls((await readTls(config, 'cluster'))!),
  );
  await watch(Object.values(config.rpc.tls), async () => {
    services.renewTls((await readTls(config, 'rpc'))!);
    renewed();
  });
}
