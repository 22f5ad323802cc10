FROM python:3-slim
COPY archive.py /
ENTRYPOINT ["python", "-u", "/archive.py"]
