# Compose cannot read all profiles at once, because this one lacks its file.
services:
  deployed:
    image: acme/deployed
    profiles: [a-production]
    container_name: same
    env_file: [missing.env]
