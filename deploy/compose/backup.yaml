# Adds a continuous backup to compose.yaml, in a volume that the three nodes share.
# That volume is lost with the computer. For a bucket, set the variables below in .env.
x-backup: &backup
  environment:
    KOMMANDER_BACKUP_TO: ${KOMMANDER_BACKUP_TO:-/backups/kommander}
    KOMMANDER_BACKUP_KEY:
    AWS_ACCESS_KEY_ID:
    AWS_SECRET_ACCESS_KEY:
    AWS_REGION:
    AWS_ENDPOINT_URL:
  volumes: ["backups:/backups"]

services:
  a: *backup
  b: *backup
  c: *backup

volumes:
  backups:
