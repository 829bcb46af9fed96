import {
  type BeforeApplicationShutdown,
  type DynamicModule,
  type FactoryProvider,
  Logger,
  Module,
  type ModuleMetadata,
  type OnApplicationBootstrap,
  type OnApplicationShutdown,
} from '@nestjs/common';
import { type Handlers, QuorateClient, Worker } from 'quorate';

export interface QuorateModuleOptions extends Pick<ModuleMetadata, 'imports'> {
  managers: string[];
  token?: string;
  workerToken?: string;
  /** Creates the handlers from other providers. */
  handlers: Omit<FactoryProvider<Handlers>, 'provide'>;
}

const HANDLERS = Symbol('handlers');

/** Provides a QuorateClient, and runs a worker for as long as the application runs. */
@Module({})
export class QuorateModule
  implements OnApplicationBootstrap, BeforeApplicationShutdown, OnApplicationShutdown
{
  static forRoot(options: QuorateModuleOptions): DynamicModule {
    const { imports, managers, token, workerToken } = options;
    return {
      module: QuorateModule,
      global: true,
      imports,
      providers: [
        { provide: HANDLERS, ...options.handlers },
        { provide: QuorateClient, useFactory: () => new QuorateClient({ managers, token }) },
        {
          provide: Worker,
          inject: [HANDLERS],
          useFactory: (handlers: Handlers) =>
            new Worker({ managers, token: workerToken, handlers, logger: new Logger('Quorate') }),
        },
      ],
      exports: [QuorateClient],
    };
  }

  constructor(
    private readonly worker: Worker,
    private readonly client: QuorateClient,
  ) {}

  onApplicationBootstrap(): Promise<void> {
    return this.worker.start();
  }

  beforeApplicationShutdown(): Promise<void> {
    return this.worker.close({ timeout: '30s' });
  }

  onApplicationShutdown(): Promise<void> {
    return this.client.close();
  }
}
