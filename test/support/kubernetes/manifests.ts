import { execFileSync } from 'node:child_process';
import { parseAllDocuments } from 'yaml';

export interface ContainerSpec {
  readonly name: string;
  readonly image: string;
  readonly command: readonly string[];
  readonly restartPolicy?: string;
  readonly env?: readonly { readonly name: string; readonly value: string }[];
  readonly envFrom?: readonly { readonly configMapRef: { readonly name: string } }[];
  readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string; readonly readOnly?: boolean }[];
  readonly startupProbe?: { readonly exec: { readonly command: readonly string[] } };
  readonly livenessProbe?: { readonly exec: { readonly command: readonly string[] } };
  readonly readinessProbe?: { readonly httpGet: { readonly path: string; readonly port: number } };
  readonly securityContext: object;
  readonly resources: { readonly requests: object };
}

export interface VolumeSpec {
  readonly name: string;
  readonly emptyDir?: object;
  readonly configMap?: { readonly name: string };
  readonly secret?: { readonly secretName: string; readonly defaultMode?: number };
  readonly persistentVolumeClaim?: { readonly claimName: string };
}

export interface PodSpec {
  readonly initContainers?: readonly ContainerSpec[];
  readonly containers: readonly ContainerSpec[];
  readonly volumes: readonly VolumeSpec[];
  readonly securityContext: { readonly runAsUser: number; readonly runAsGroup: number; readonly fsGroup: number };
}

export interface Resource {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly data?: Readonly<Record<string, string>>;
  readonly spec?: {
    readonly template?: { readonly spec: PodSpec };
    readonly jobTemplate?: Pick<Resource, 'spec'>;
    readonly accessModes?: readonly string[];
    readonly serviceName?: string;
    readonly volumeClaimTemplates?: readonly Pick<Resource, 'metadata'>[];
    readonly ports?: readonly { readonly port: number; readonly targetPort: number }[];
  };
}

export const kustomize = (directory: string): Resource[] =>
  parseAllDocuments(execFileSync('kubectl', ['kustomize', directory], { encoding: 'utf8' })).map(
    (document) => document.toJS() as Resource,
  );

/** Returns the pod that a StatefulSet, Job or CronJob describes. */
export const podOf = ({ spec }: Pick<Resource, 'spec'>): PodSpec | undefined =>
  spec?.jobTemplate === undefined ? spec?.template?.spec : podOf(spec.jobTemplate);

export const containersOf = ({ initContainers = [], containers }: PodSpec): ContainerSpec[] => [
  ...initContainers,
  ...containers,
];
