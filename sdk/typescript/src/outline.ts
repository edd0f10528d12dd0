/** What a call needs of an instance. The tables of a directory outlast their instances, so they hold no more. */
export interface Outline {
  id: string;
  name: string;
  url: string;
  lease: { id: number };
}

export function outline({ id, name, url, lease }: Outline): Outline {
  return { id, name, url, lease: { id: lease.id } };
}
